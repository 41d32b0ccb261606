"""Describes a walk: a cluster and a sequence of events. ``walk_of(seed)`` draws one.

This module is pure, so that real and simulated servers can share it. A step names roles instead of servers,
because the master at that step depends on how the earlier steps ended.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from enum import Enum
from typing import Literal

from tests.trials.scenario import MASTER, Fault, Replica, Scenario, weighted


class Kind(str, Enum):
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
    Kind.DEATH: ("killed",),
}
_WEIGHTS = dict.fromkeys(Kind, 3) | {
    Kind.FAULT: 9,
    Kind.SETTING: 5,
    Kind.POWER_LOSS: 2,
    Kind.NODE_DOWN: 2,
    Kind.REPLICAS_LOST: 2,
    Kind.ROLLING_RESTART: 2,
    Kind.FORCED_FAILOVER: 2,
    Kind.DEATH: 0,
}
_FINISHED_WORK = {"switch", "all servers", "reinstalled", "split off", "replica writable"}
_POLICIES = {"": 3, "lossless.block": 3, "lossless.continue": 3}


class Pace(str, Enum):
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
            ", ".join(map(str, self.steps)),
        ]
        return "; ".join(filter(None, phrases))


def walk_of(seed: int) -> Walk:
    rng = random.Random(f"walk {seed}")
    policy = weighted(rng, _POLICIES)
    replicas = [Replica(name) for name in "abc"[: weighted(rng, {1: 3, 2: 5, 3: 2})]]
    if len(replicas) > 1 and rng.random() < 0.15 * len(replicas):
        replicas[-1] = replace(replicas[-1], source=replicas[-2].name)
    names = [MASTER, *(replica.name for replica in replicas)]
    relay_log = weighted(rng, {"default": 2, "recovered": 1, "synced": 1})
    cluster = Scenario(
        name=str(seed),
        flavour="mysql" if seed % 2 else "mariadb",
        durability="lossless" if policy else weighted(rng, {"lossless": 4, "timeout": 1, "async": 1}),
        replicas=tuple(replicas),
        fault=Fault.KILL,
        order=tuple(rng.sample(names, len(names))),
        relay_log_recovery=relay_log == "recovered",
        performance_schema=rng.random() < 0.3,
        policy=policy,
    )
    return Walk(
        cluster=cluster,
        rejoin_policy="rebuild" if policy else rng.choice(("none", "auto", "rebuild")),
        schema=weighted(rng, {"InnoDB": 4, "MyISAM": 1, "binlog filter": 1}),
        sync_relay_log=relay_log == "synced",
        steps=_steps(rng, names),
    )


def _steps(rng: random.Random, names: list[str]) -> tuple[Step, ...]:
    count = rng.randint(8, 15)
    steps: list[Step] = []
    while len(steps) < count:
        step = _step(rng, names)
        if step.variant in _FINISHED_WORK and len(steps) + 1 < count and rng.random() < 0.6:
            steps += [replace(step, pace=Pace.AT_ONCE, lasts=1), Step(Kind.DEATH, "killed", order=step.order)]
        else:
            steps.append(step)
    return tuple(steps)


def _step(rng: random.Random, names: list[str]) -> Step:
    kind = weighted(rng, _WEIGHTS)
    variant = rng.choice(VARIANTS[kind])
    pace = weighted(rng, {Pace.AT_ONCE: 2, Pace.SOON: 3, Pace.HEALED: 5})
    may_hit_master = kind in (Kind.RESTORE, Kind.REPLACEMENT) and variant not in _FINISHED_WORK
    return Step(
        kind,
        variant,
        pace=Pace.COPYING if kind is Kind.REBUILD else pace,
        lasts=weighted(rng, {0: 6, 1: 3, 2: 1}) or int(kind is Kind.NODE_DOWN),
        on_master=may_hit_master and rng.random() < 0.6,
        order=tuple(rng.sample(names, len(names))),
        direction=rng.choice(("both", "both", "outgoing", "incoming")),
    )
