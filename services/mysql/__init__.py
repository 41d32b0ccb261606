"""Connects to, polls, watches and changes individual MySQL servers of every supported flavour and version.

This is the only package that implements the MySQL protocol. It has no knowledge of clusters and makes no
decisions: it executes a request on one server within a timeout, and returns the result.
"""
