"""Decides which replicas acknowledge commits, and checks that no plan blocks commits."""
