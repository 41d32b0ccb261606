"""Whole nodes, raft members and Ray clusters."""
