"""JSON types for the topology view, which shows each server's state, source and settings."""

from __future__ import annotations

from typing import Literal, TypedDict

from api.wire.json_types import Key
from api.wire.page.clusters import ClusterState, Tone

Link = Literal[
    "none", "semi-sync", "replicates", "lags", "delayed", "stopped", "cannot connect", "held", "group"
]
"""The state of a server's link to its source. ``held`` means that a running recovery has paused it."""
Thread = Literal["running", "stopped", "connecting", "none", "unknown"]


class DowntimeState(TypedDict):
    Owner: str
    Reason: str
    EndsAt: str


class GroupState(TypedDict):
    Name: str
    Role: str
    State: str
    IsSinglePrimary: bool


class ChannelState(TypedDict):
    Name: str
    SourceKey: Key
    Link: Link
    Receiver: Thread
    Applier: Thread
    LagSeconds: int | None
    Error: str


class Moving(TypedDict):
    """Values that change with every transaction. The stream sends no event if only these values change."""

    ExecutedGtidSet: str
    BinlogCoordinates: str
    UptimeSeconds: int
    LastSeen: str


class ServerState(TypedDict):
    InstanceKey: Key
    Name: str
    """The display name, which omits the usual port and the text in RemoveTextFromHostnameDisplay."""
    Role: Literal["master", "co-master", "intermediate master", "replica", "group member", "old master"]
    SourceKey: Key
    """The port is 0 if the server has no source."""
    Depth: int
    CountReplicas: int
    Tone: Tone
    Brief: str
    """A short status for the server's card. Empty if there is nothing to report."""
    Sentence: str
    IsReachable: bool
    Link: Link
    Receiver: Thread
    Applier: Thread
    LagSeconds: int | None
    IsLagging: bool
    """Whether the verdict reports its lag."""
    LagTrend: list[int | None]
    """The lag history, in the same format as in the overview."""
    DelaySeconds: int
    QueuedTransactions: int | None
    """The number of transactions received but not yet applied. Null if unknown."""
    Error: str
    """The original text of the replication error, or of the error from the last check."""
    IsReadOnly: bool
    Version: str
    Flavor: str
    DataCenter: str
    Region: str
    Environment: str
    HasBinlog: bool
    BinlogFormat: str
    IsSemiSync: bool
    """True if a replica acknowledges transactions, or if a master waits for acknowledgements."""
    GtidMode: str
    ErrantGtidSet: str
    CountErrant: int
    PromotionRule: str
    IfMasterDied: str
    """The server's position in the promotion order, or the reason why it would not be promoted."""
    Downtime: DowntimeState | None
    Maintenance: str
    """The owner of the maintenance and the reason for it."""
    Tags: list[str]
    """Each tag has the form ``name=value``, or just ``name`` if it has no value."""
    Pools: list[str]
    ExternalSources: list[Key]
    Channels: list[ChannelState]
    """Empty unless the server has several sources. The first channel replicates from ``SourceKey``."""
    Group: GroupState | None
    Moving: Moving


class Tree(TypedDict):
    Cluster: ClusterState
    Servers: list[ServerState]
    """The servers sorted by name, including old masters that have not rejoined the cluster."""


class Target(TypedDict):
    InstanceKey: Key
    Act: Literal["move", "take over", "no"]
    """``take over`` means that the target is the master and that the server can replace it."""
    Reason: str
    """The reason why the move is not possible."""


class Targets(TypedDict):
    """The possible new sources for a server or, with ``replicas=true``, for its replicas."""

    InstanceKey: Key
    Targets: list[Target]
    """All other servers in the cluster, with the valid targets first."""
