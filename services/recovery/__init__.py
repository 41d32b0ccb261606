"""Decides when a failure is recovered, and supplies failovers and repairs to ``services.lifecycle``.

``coordinator`` is the entry point. ``services.planning`` decides which server is promoted, and only
``services.execution`` knows how servers are changed.
"""
