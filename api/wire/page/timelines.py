"""A recovery as the page shows it: what was seen, each step in time, hooks, the trees before and after."""

from __future__ import annotations

from typing import Literal

from typing_extensions import TypedDict

from api.wire.json_types import Key
from api.wire.page.clusters import Tone

__all__ = [
    "Acknowledgement", "Evidence", "HookRun", "PlacedServer", "RecoveryTimeline", "TimelineStep", "WayOut",
]  # fmt: skip


class TimelineStep(TypedDict):
    Phase: Literal["See", "Freeze", "Rank", "Prepare", "Close", "Open", "Re-point", "Verify", "Undo", "Tell"]
    InstanceKey: Key
    """Port 0: none."""
    Name: str
    Text: str
    State: Literal["next", "now", "past", "failed"]
    BeginMs: int | None
    """Since the begin of the recovery; null: not yet."""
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
    """``master``, ``failed``, ``lost``, ``deposed``, or empty."""


class Acknowledgement(TypedDict):
    By: str
    At: str
    Comment: str


class WayOut(TypedDict):
    """What a person can do where nobody was promoted."""

    Text: str
    Detail: str
    ForceKey: Key
    """The server to force; port 0: this way needs no command."""


class RecoveryTimeline(TypedDict):
    State: Literal["running", "done", "refused"]
    """``refused``: nobody was promoted."""
    Tone: Tone
    Sentence: str
    Reason: str
    """Why nobody was promoted."""
    IsPlanned: bool
    """Somebody requested it while the master worked."""
    Node: str
    Term: int
    FailedName: str
    SuccessorName: str
    FailedAt: str
    """The last good contact with the failed master; of other changes, their start."""
    NoWritesMs: int | None
    """From then until the new master could commit; of a takeover, its pause. Null: unknown, or ongoing."""
    Lost: str
    """``None``, ``At least 17 transactions``, ``Unknown`` or ``No promotion``; may end in `` (forced)``."""
    IsLossless: bool
    """It is proven that no acknowledged write was lost."""
    IsForced: bool
    IsOver: bool
    """False while it runs, and while a refused failover leaves the cluster without a master."""
    Steps: list[TimelineStep]
    Evidence: list[Evidence]
    Hooks: list[HookRun]
    Before: list[PlacedServer]
    After: list[PlacedServer]
    """While it runs: as planned. Empty if nobody was promoted."""
    Acknowledgement: Acknowledgement | None
    BlockedUntil: str
    """Its cluster is not recovered again before, unless somebody acknowledges it."""
    WaysOut: list[WayOut]


class RecoveryLine(TypedDict):
    """A recovery in a list."""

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
    """The newest first."""
    IsLast: bool
    """There is no further page."""
