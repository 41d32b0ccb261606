"""Derives replication trees, clusters and names from polled servers, and queries them."""
