"""JSON types for the nodes view: the current and previous leaders, and each node's polling statistics."""

from __future__ import annotations

from typing_extensions import TypedDict

from api.wire.page.clusters import Tone

__all__ = ["NodeState", "Nodes", "PollMinute", "Term"]


class PollMinute(TypedDict):
    At: str
    Polls: int
    Failed: int
    MedianMs: float
    P99Ms: float


class NodeState(TypedDict):
    Name: str
    Host: str
    Version: str
    """Empty if the responding node does not know the version."""
    IsThis: bool
    """True for the node that served this response."""
    Acts: bool
    Tone: Tone
    Sentence: str
    Minutes: list[PollMinute] | None
    """Statistics for the last hour, oldest first. Null if they must be requested from that node itself."""


class Term(TypedDict):
    Term: int
    Node: str
    BeganAt: str
    Reason: str


class Nodes(TypedDict):
    Tone: Tone
    Sentence: str
    Detail: str
    """Describes what would happen if a node failed."""
    Setup: str
    ActingNode: str
    Term: int
    Since: str
    CountInstances: int
    Nodes: list[NodeState]
    Terms: list[Term]
    """The leadership terms of the last 7 days that this node knows of, oldest first."""
