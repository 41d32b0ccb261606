"""Runs requested operations on working servers: takeovers, replica moves and replication control.

``service`` is the entry point. ``services.planning`` makes the plans, and ``services.changes`` runs them.
"""
