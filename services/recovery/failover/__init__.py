"""Decides when a failover starts, and predicts what one would do."""
