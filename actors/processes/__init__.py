"""Starts a node's processes by forking them from a server process that has all modules preloaded."""
