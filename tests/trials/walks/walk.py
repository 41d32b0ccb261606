"""Describes a walk: a cluster and a sequence of events.

This module is pure, so that real and simulated servers can share it. A step names roles instead of servers,
because the master at that step depends on how the earlier steps ended.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Literal

from tests.trials.scenario import Fault, Scenario
from tests.trials.walks.procedures import PROCEDURES, RESTORE, SPLIT


class Kind(StrEnum):
    FAULT = "fault"
    POWER_LOSS = "power loss"
    NODE_DOWN = "node down"
    PROMOTION = "promotion by hand"
    RESET = "RESET REPLICA ALL"
    RESTORE = "restore"
    REPLACEMENT = "server replaced"
    ROLLING_RESTART = "rolling restart"
    SETTING = "setting changed by hand"
    FORCED_FAILOVER = "forced failover"
    REPLICAS_LOST = "all replicas lost"
    REBUILD = "rebuild"
    PROCEDURE = "procedure from the manual"
    DEATH = "master dies once the cluster is sound"


VARIANTS: dict[Kind, tuple[str, ...]] = {
    Kind.FAULT: tuple(fault.value for fault in Fault),
    Kind.POWER_LOSS: ("servers", "servers and node"),
    Kind.NODE_DOWN: ("killed", "stopped"),
    Kind.PROMOTION: ("switch", "after a crash", "after a crash, one replica down"),
    Kind.RESET: ("set up again", "split off"),
    Kind.RESTORE: ("backup", "snapshot", "all servers"),
    Kind.REPLACEMENT: ("empty", "reinstalled", "stranger", "writable stranger"),
    Kind.ROLLING_RESTART: ("no pause", "downtime", "maintenance", "cluster switch", "global switch"),
    Kind.SETTING: (
        "master read-only",
        "replica writable",
        "semi-sync off on the master",
        "semi-sync off on a replica",
        "semi-sync off behind a partition",
    ),
    Kind.FORCED_FAILOVER: ("live master", "dead master"),
    Kind.REPLICAS_LOST: ("killed", "stopped"),
    Kind.REBUILD: ("old master", "requested"),
    Kind.PROCEDURE: PROCEDURES,
    Kind.DEATH: ("killed",),
}
ON_ONE_SERVER = {"backup", "snapshot", "empty", "stranger", "writable stranger"}
"""The variants that hit either the master or a replica."""


class Pace(StrEnum):
    """What the walk waits for after an event."""

    AT_ONCE = "at once"
    SOON = "soon"
    HEALED = "once healed"
    COPYING = "during the copy"


@dataclass(frozen=True, slots=True)
class Step:
    kind: Kind
    variant: str
    pace: Pace = Pace.HEALED
    lasts: int = 0
    """The number of further events that begin before this one is undone."""
    on_master: bool = False
    """A restore or a replacement hits the master instead of a replica."""
    order: tuple[str, ...] = ()
    """All servers: the boot order, and the order in which a replica is chosen."""
    direction: Literal["both", "outgoing", "incoming"] = "both"

    def __str__(self) -> str:
        where = " of the master" * self.on_master
        return f"{self.kind.value}{where} ({self.variant})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Walk:
    cluster: Scenario
    """The cluster at the start. Its fault is not used."""
    steps: tuple[Step, ...]
    rejoin_policy: Literal["none", "auto", "rebuild"] = "rebuild"
    schema: Literal["InnoDB", "MyISAM", "binlog filter"] = "InnoDB"
    sync_relay_log: bool = False

    @property
    def name(self) -> str:
        return self.cluster.name

    @property
    def flavour(self) -> str:
        return self.cluster.flavour

    @property
    def is_managed(self) -> bool:
        return bool(self.cluster.policy)

    def __str__(self) -> str:
        cluster = self.cluster
        phrases = [
            f"{cluster.flavour} {cluster.policy or 'unmanaged ' + cluster.durability}",
            f"RejoinPolicy {self.rejoin_policy}",
            " ".join(f"{replica.source}>{replica.name}" for replica in cluster.replicas),
            self.schema,
            "relay_log_recovery" * cluster.relay_log_recovery,
            "sync_relay_log" * self.sync_relay_log,
            "TLS" * cluster.tls,
            ", ".join(map(str, self.steps)),
        ]
        return "; ".join(filter(None, phrases))


def is_applicable(procedure: str, walk: Walk, replicas: int) -> bool:
    """Return False if CLONE would leave tables empty in a restore, or a split would take the last replica."""
    is_clone_incomplete = (walk.flavour, walk.schema) == ("mysql", "MyISAM")
    return not (procedure == RESTORE and is_clone_incomplete) and not (procedure == SPLIT and replicas < 2)
