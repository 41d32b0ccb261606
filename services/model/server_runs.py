"""Tells a server's restart from its start times."""

from __future__ import annotations


def is_same_run(started_at: int, other: int) -> bool:
    """Return whether two start times belong to one run. Two readings of it can differ by a second."""
    return abs(started_at - other) <= 1
