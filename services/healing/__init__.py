"""Restores a cluster's redundancy: durability policies, rejoins and rebuilds."""
