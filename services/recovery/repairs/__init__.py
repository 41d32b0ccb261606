"""Starts the recoveries that promote no server."""
