"""JSON types for the history view, which describes each audit entry and recovery in one sentence."""

from __future__ import annotations

from typing import Literal, TypedDict

from api.wire.json_types import Key


class HistoryEntry(TypedDict):
    Id: int
    At: str
    Kind: Literal["recovery", "finding", "change", "node"]
    Type: str
    """The audit entry type, such as ``begin-downtime``."""
    ClusterName: str
    """The cluster that the server currently belongs to. Empty if there is none."""
    ClusterAlias: str
    InstanceKey: Key
    """The port is 0 if the entry does not concern a server."""
    RecoveryUID: str
    Sentence: str


class History(TypedDict):
    Entries: list[HistoryEntry]
    """The entries, newest first."""
    Before: str
    """The value to pass as ``before`` to get the next page. Empty on the last page."""
