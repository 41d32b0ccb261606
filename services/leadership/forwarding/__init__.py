"""Forwarding a change to the acting node, on behalf of its caller.

The node that receives a request authenticates the caller and decides whether they may change anything. The
acting node trusts that decision, because the forwarded request is signed with a secret that only the nodes of
the setup have (``signing``). A signature is good for one request: the acting node first issues a challenge,
and accepts it once (``challenges``), so that nothing depends on the clocks of two hosts. A forwarded request
is not forwarded again.
"""
