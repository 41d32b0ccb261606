"""Implements each kind of step. Every action is idempotent, because a resumed plan repeats it."""
