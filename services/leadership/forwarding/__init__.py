"""Forwards write requests to the leader on behalf of the client.

The node that receives a request authenticates and authorizes the client. The leader trusts that decision,
because the forwarded request is signed with a secret shared only by the nodes of the setup (``signing``).
Each signature covers a single-use challenge issued by the leader (``challenges``), which prevents replay
without relying on synchronized clocks. A request is forwarded at most once.
"""
