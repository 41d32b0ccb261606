"""Combines requests to a node into routine jobs: retiring a server, and a rolling restart."""
