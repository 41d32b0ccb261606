"""Requests that the leader executes to register downtimes, maintenance, tags, pools and similar data.

A request validates its values, converts durations to timestamps, and writes to the store that all nodes
share. It has no access to the inventory, so the caller must resolve server and cluster names first.
``own_downtimes`` registers the downtimes that orchestray sets without a request.
"""
