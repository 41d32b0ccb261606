"""Reads from servers what the probes do not, for the inventory or for ``orchestray check``.

It uses connections of its own, and never changes a server.
"""
