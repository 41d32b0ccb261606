"""Elects the leader, by a lease or by raft, and forwards requests to it."""
