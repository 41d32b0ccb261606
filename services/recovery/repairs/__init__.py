"""Starts repairs, which are the recoveries that do not promote a server."""
