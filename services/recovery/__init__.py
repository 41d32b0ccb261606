"""Decides when a failure is recovered, and supplies failovers and repairs to ``services.changes``.

``coordinator`` is the entry point. ``services.planning`` decides which server is promoted, and only
``services.changes`` knows how servers are changed.
"""
