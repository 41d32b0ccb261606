"""Deterministic simulations of whole clusters, driven by a seed and a virtual clock."""
