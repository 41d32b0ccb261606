"""Leader election. Each term has a deadline, before which no other node can become the leader.

``election`` defines the interface. ``lease_election`` implements it with a lease in a shared store, following
``lease_rules``, and ``raft_election`` implements it with raft. ``node_heartbeat`` tracks which of the nodes
that share a store are alive. This package is independent of the work that the leader does.
"""
