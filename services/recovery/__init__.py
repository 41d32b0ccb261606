"""Decides when to recover from a failure, and submits failovers and repairs to ``services.changes``.

``coordinator`` is the entry point. ``services.planning`` chooses the server to promote, and only
``services.changes`` knows how to modify servers.
"""
