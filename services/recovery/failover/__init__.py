"""Decides when to start a failover, and predicts the outcome of one."""
