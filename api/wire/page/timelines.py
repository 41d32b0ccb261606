"""JSON types for a recovery's timeline: its evidence, steps and hooks, and the topology before and after."""

from __future__ import annotations

from typing import Literal, TypedDict

from api.wire.json_types import Key
from api.wire.page.clusters import Tone


class TimelineStep(TypedDict):
    Phase: Literal["See", "Freeze", "Rank", "Prepare", "Close", "Open", "Re-point", "Verify", "Undo", "Tell"]
    InstanceKey: Key
    """The port is 0 if the step does not concern a server."""
    Name: str
    Text: str
    State: Literal["next", "now", "past", "failed"]
    BeginMs: int | None
    """Milliseconds since the recovery started. Null if the step has not started yet."""
    EndMs: int | None
    Error: str


class Evidence(TypedDict):
    AfterMs: int
    Text: str


class HookRun(TypedDict):
    Name: str
    ExitCode: int | None
    TookMs: int | None
    Output: str


class PlacedServer(TypedDict):
    InstanceKey: Key
    Name: str
    SourceKey: Key
    Note: str
    """One of ``master``, ``failed``, ``lost`` and ``deposed``, or an empty string."""


class Acknowledgement(TypedDict):
    By: str
    At: str
    Comment: str


class WayOut(TypedDict):
    """An action that an operator can take when no replica was promoted."""

    Text: str
    Detail: str
    ForceKey: Key
    """The server to promote by force. The port is 0 if this action needs no command."""


class RecoveryTimeline(TypedDict):
    State: Literal["running", "done", "refused"]
    """``refused`` means that no replica was promoted."""
    Tone: Tone
    Sentence: str
    Reason: str
    """The reason why no replica was promoted."""
    IsPlanned: bool
    """True if the change was requested while the master was still working."""
    Node: str
    Term: int
    FailedName: str
    SuccessorName: str
    FailedAt: str
    """The time of the last successful contact with the failed master. For other changes, the start time."""
    DetectionMs: int
    """The time from ``FailedAt`` until the start, from which the times of steps and evidence count."""
    NoWritesMs: int | None
    """The time from ``FailedAt`` until the new master could commit, or the write pause of a takeover.
    Null if the outage is ongoing or its length is unknown."""
    Lost: str
    """The data loss: ``None``, ``At least 17 transactions``, ``Unknown`` or ``No promotion``. It may end
    in `` (forced)``. Once the old master has returned, the number is exact: ``19 transactions``."""
    LostTransactions: str
    """The GTIDs that are known to be lost, or that a promotion would have lost."""
    IsLossless: bool
    """True if it is proven that no acknowledged write was lost."""
    IsForced: bool
    IsOver: bool
    """False while the recovery is running, or while a refused failover leaves the cluster with no master."""
    Steps: list[TimelineStep]
    Evidence: list[Evidence]
    Hooks: list[HookRun]
    Before: list[PlacedServer]
    After: list[PlacedServer]
    """The resulting topology, or the planned one during the recovery. Empty if no replica was promoted."""
    Acknowledgement: Acknowledgement | None
    BlockedUntil: str
    """Further recoveries of the cluster are blocked until this time, unless this one is acknowledged."""
    WaysOut: list[WayOut]


class RecoveryLine(TypedDict):
    UID: str
    StartedAt: str
    ClusterName: str
    ClusterAlias: str
    ClusterId: str
    State: Literal["running", "done", "refused"]
    Tone: Tone
    Sentence: str
    IsPlanned: bool
    NoWritesMs: int | None
    Lost: str
    FailedAt: str
    IsOver: bool
    Acknowledgement: Acknowledgement | None


class Recoveries(TypedDict):
    Recoveries: list[RecoveryLine]
    """The recoveries, newest first."""
    IsLast: bool
