"""The Leader's notice that a cluster's writes move. It reaches the HAProxy agent before any poll does."""

from __future__ import annotations

from typing import NamedTuple

from services.model.keys import InstanceKey


class WriterChange(NamedTuple):
    cluster_id: str
    writer: InstanceKey
    """The server that has just become writable, or NO_KEY during the pause of a takeover."""
    may_overlap: bool = False
    """Whether the old master may still be able to commit."""
