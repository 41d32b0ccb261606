"""What operators request of servers that work: planned takeovers, moves of replicas, control of replication.

``service`` is the entry point. ``services.planning`` makes the plans, and ``services.changes`` runs them.
"""
