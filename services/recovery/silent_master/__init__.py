"""Gathers evidence on whether a master that times out is really down."""
