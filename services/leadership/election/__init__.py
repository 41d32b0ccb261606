"""Which node acts: every term has a deadline, until which no other node acts.

``election`` is the interface. ``lease_election`` renews a lease in a store that nodes share, by the rules of
``lease_rules``; ``raft_election`` is a raft member. ``node_heartbeat`` reports a node to the others on a
shared store, and ``live_nodes`` tells which of them are alive. Nothing here knows what the elected node does.
"""
