"""Turns snapshots into the states, messages and failover predictions that the web page displays."""
