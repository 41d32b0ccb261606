"""JSON types for the nodes view, and for the web session on one node."""

from __future__ import annotations

from typing import TypedDict

from api.wire.page.clusters import Tone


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


class Session(TypedDict):
    User: str
    """Empty if the authentication method does not identify users."""
    MayChange: bool
    WhyNot: str
    """The reason why this user is not allowed to make changes."""
    Node: str
    Version: str
    URLPrefix: str
    """The URL prefix with its leading slash, or an empty string."""
    Time: str
    """The current time on the node, in UTC."""
    ReasonableLagSeconds: int
    IsAuditKept: bool
    """False if AuditToBackendDB is disabled, in which case the audit log is empty."""
    Message: str
    """The WebMessage setting, which is shown to all users."""
