"""Passes on what a node knows, to the Leader, the API, logs and proxies, and looks after the node itself."""
