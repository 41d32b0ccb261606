"""Describes a trial: the cluster, its history and the fault. ``scenario_of(seed)`` draws one.

This module is pure, so that the trials on real servers and the simulation can share it. A scenario describes
the cluster at the time of the fault. Its history says how it got there, and ``initial_layout()`` returns the
cluster before that history.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Literal

MASTER = "m"
NODE = "node"

Flavour = Literal["mysql", "mariadb"]
Durability = Literal["async", "timeout", "lossless"]
"""``timeout``: semi-sync with the default timeout of 10 s."""


class Condition(StrEnum):
    HEALTHY = "healthy"
    DOWN = "down"  # shut down long enough before the fault to count as absent
    MAINTENANCE = "maintenance"  # downtimed, then shut down like DOWN
    DOWNTIMED = "downtimed"
    DELAYED = "delayed"
    LAGGING = "lagging"  # its applier is blocked until shortly after the fault
    FILTERED = "filtered"
    MUST_NOT = "must_not"
    ERRANT = "errant"
    PURGED = "binlogs purged"
    SQL_STOPPED = "SQL thread stopped"
    SQL_BROKEN = "SQL thread broken"
    BACKUP_LOCK = "backup lock"  # FLUSH TABLES WITH READ LOCK, held to the end
    RELAY_LOG_TORN = "relay log torn"
    WRITABLE = "writable"  # read_only is off, but no client is routed to it


ABSENT = frozenset({Condition.DOWN, Condition.MAINTENANCE})
ONLY_RECEIVING = frozenset({Condition.SQL_STOPPED, Condition.SQL_BROKEN, Condition.RELAY_LOG_TORN})
"""The IO thread runs, and the SQL thread does not."""
NOT_APPLYING = ONLY_RECEIVING | {Condition.DELAYED, Condition.BACKUP_LOCK}
NOT_SIMULATED = frozenset({Condition.RELAY_LOG_TORN, Condition.WRITABLE})
"""Only real servers have these; ``with_ailments`` draws them."""


class Change(StrEnum):
    RELOCATE = "relocate"  # ``server`` replicated from ``before``
    TAKEOVER = "takeover"  # ``server`` was the master
    FAILOVER = "failover"  # ``server`` was the master, was killed, and rejoined
    RESTART = "restart"  # the replica ``server`` was restarted
    DURABILITY = "durability"  # it was ``before``, and was changed at run time
    ACKNOWLEDGING = "acknowledging"  # replica-side semi-sync of ``server`` was switched at run time


class Fault(StrEnum):
    KILL = "master killed"
    HOST_LOST = "master's host lost"
    HANG = "master hangs"
    RESTART = "master restarts"
    RESTART_READ_ONLY = "master restarts read-only"
    ISOLATED = "master isolated"
    ISOLATED_WITH_VICTIM = "master isolated with victim"
    STALL = "master stalls briefly"
    CUT_FROM_NODE = "master cut from node"
    CUT_FROM_NODE_AND_VICTIM = "master cut from node and victim"
    CUT_FROM_VICTIM = "master cut from victim"
    VICTIM_KILLED = "victim killed"


DEATHS = frozenset({Fault.KILL, Fault.HOST_LOST, Fault.HANG, Fault.ISOLATED})
"""Faults that take away the master permanently, and no other server."""
RESTARTS = frozenset({Fault.RESTART, Fault.RESTART_READ_ONLY})
_VICTIM_LOST = frozenset({Fault.CUT_FROM_NODE_AND_VICTIM, Fault.CUT_FROM_VICTIM, Fault.VICTIM_KILLED})
_PROMOTIONS = frozenset({Change.TAKEOVER, Change.FAILOVER})


@dataclass(frozen=True, slots=True)
class Replica:
    name: str
    condition: Condition = Condition.HEALTHY
    source: str = MASTER
    acknowledges: bool = True
    """Replica-side semi-sync is enabled, unless the cluster never uses semi-sync."""


@dataclass(frozen=True, slots=True)
class Event:
    change: Change
    server: str = MASTER
    before: str = ""
    late: bool = False
    """The event happens right before the fault, instead of before the replicas get their conditions."""


@dataclass(frozen=True, slots=True)
class SecondFailure:
    """A failure of the victim, either together with the master or as soon as the recovery has changed it."""

    kind: Literal["killed", "host lost", "restarts"]
    together: bool = False


class Effect(StrEnum):
    CLOSED = "closed"  # an ordinary account cannot connect
    WEAKER = "weaker"  # it protects commits less than the master does
    DIFFERENT = "different"  # applications would behave differently


class Reader(StrEnum):
    UNREGISTERED = "that does not register"
    OWN_ADDRESS = "with its own address"
    PORT_0 = "with port 0"
    CONTAINER = "with a container's name"
    BESIDE_REPLICA = "with the address of a"


@dataclass(frozen=True, slots=True)
class OddReplica:
    """A replica that differs from the other servers in one global variable."""

    name: str
    effect: Effect
    variable: str
    value: str
    late: bool = False
    """The variable is set right before the fault and not polled, instead of being set from the start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """Server settings and neighbours. Only real servers have them; ``with_surroundings`` draws them."""

    stock_reconnect: bool = False
    """Replicas reconnect every 60 s, as by default, instead of every second."""
    report_host: bool = True
    session_defaults: bool = False
    binlogs: Literal["plain", "compressed", "encrypted"] = "plain"
    reader: Reader | None = None
    odd: OddReplica | None = None

    def phrases(self) -> Iterator[str]:
        yield "stock reconnect" * self.stock_reconnect
        yield "no report_host" * (not self.report_host)
        yield "session defaults" * self.session_defaults
        yield f"{self.binlogs} binlogs" * (self.binlogs != "plain")
        if self.reader:
            yield f"reader {self.reader.value}"
        if odd := self.odd:
            yield f"{odd.name} has {odd.variable}={odd.value}" + ", set late" * odd.late


@dataclass(frozen=True, slots=True)
class Layout:
    master: str
    sources: Mapping[str, str]
    acknowledging: frozenset[str]
    durability: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    name: str
    flavour: Flavour
    durability: Durability
    replicas: tuple[Replica, ...]
    fault: Fault
    co_master: str = ""
    """The read-only replica from which the master replicates."""
    order: tuple[str, ...] = ()
    """All servers, in the sort order of their host names. By default the master is first."""
    wait_count: int = 1
    relay_log_recovery: bool = False
    performance_schema: bool = False
    history: tuple[Event, ...] = ()
    idle: bool = False
    """Clients pause from before the late events until the fault."""
    ahead: str = ""
    """The only replica that receives the last transaction; MASTER if none does."""
    in_flight: Literal["", "large transaction", "DDL"] = ""
    victim: str = ""
    direction: Literal["both", "outgoing", "incoming"] = "both"
    """The packets that a partition drops, seen from the master."""
    second: SecondFailure | None = None
    restart_in_recovery: bool = False
    """A master that restarts waits until its recovery has begun."""
    deadline_seconds: float = 30
    operation: tuple[str, ...] = ()
    """A command and its servers. It is requested in place of the fault."""
    policy: str = ""
    """For a managed cluster, ``DurabilityPolicy`` and ``OnLastReplicaLost``, joined by a dot."""
    surroundings: Surroundings = Surroundings()
    mistake: str = ""
    """In a readiness trial, what happens to an account before the fault."""
    privileged: bool = False
    """The application's account has ``ALL PRIVILEGES``, so MariaDB's ``read_only`` does not stop it."""
    tls: bool = False
    """The node's account requires TLS."""

    @property
    def is_routed(self) -> bool:
        """Whether clients need a route, because ``read_only`` does not keep them off every replica."""
        return self.privileged or any(replica.condition is Condition.WRITABLE for replica in self.replicas)

    @property
    def closed(self) -> str:
        """The replica that locks out clients and other replicas with ``offline_mode``, if any."""
        odd = self.surroundings.odd
        return odd.name if odd and odd.effect is Effect.CLOSED else ""

    @property
    def reconnect_seconds(self) -> float:
        """The additional time that a replica may need to reconnect when its source is back."""
        return 60 * self.surroundings.stock_reconnect

    @property
    def commit_seconds(self) -> float:
        """The time for a commit, with the default wait for an unreachable replica that was ahead."""
        return self.deadline_seconds + 30 * bool(self.victim and self.durability != "lossless")

    @property
    def names(self) -> tuple[str, ...]:
        return self.order or (MASTER, *(replica.name for replica in self.replicas))

    def condition_of(self, name: str) -> Condition:
        return next(
            (replica.condition for replica in self.replicas if replica.name == name), Condition.HEALTHY
        )

    def replicas_of(self, name: str) -> list[Replica]:
        return [replica for replica in self.replicas if replica.source == name]

    def cuts(self) -> list[tuple[str, str]]:
        """Return the pairs (from, to) of hosts between which the fault drops packets."""
        near = [MASTER, self.victim] if self.fault is Fault.ISOLATED_WITH_VICTIM else [MASTER]
        rest = [name for name in (NODE, *self.names) if name not in near]
        far = {
            Fault.HOST_LOST: rest,
            Fault.ISOLATED: rest,
            Fault.ISOLATED_WITH_VICTIM: rest,
            Fault.CUT_FROM_NODE: [NODE],
            Fault.CUT_FROM_NODE_AND_VICTIM: [NODE, self.victim],
            Fault.CUT_FROM_VICTIM: [self.victim],
        }.get(self.fault, [])
        outgoing = [(sender, other) for sender in near for other in far]
        incoming = [(other, sender) for sender, other in outgoing]
        return {"both": outgoing + incoming, "outgoing": outgoing, "incoming": incoming}[self.direction]

    def initial_layout(self) -> Layout:
        """Return the cluster as it was before its history."""
        master, durability = MASTER, str(self.durability)
        sources = {replica.name: replica.source for replica in self.replicas}
        acknowledging = {MASTER, *(replica.name for replica in self.replicas if replica.acknowledges)}
        for event in reversed(self.history):
            if event.change is Change.RELOCATE:
                sources[event.server] = event.before
            elif event.change is Change.DURABILITY:
                durability = event.before
            elif event.change is Change.ACKNOWLEDGING:
                acknowledging ^= {event.server}
            elif event.change in _PROMOTIONS:
                master = event.server
                sources[MASTER] = sources.pop(master)
                sources = {name: master if source == MASTER else source for name, source in sources.items()}
        if self.co_master:
            sources[MASTER] = self.co_master
        if durability == self.durability == "async":
            acknowledging.clear()
        return Layout(master, sources, frozenset(acknowledging), durability)

    def __str__(self) -> str:
        return "; ".join(filter(None, self._phrases()))

    def _phrases(self) -> Iterator[str]:
        yield f"{self.flavour} {self.policy or self.durability}"
        yield f"wait count {self.wait_count}" * (self.wait_count > 1)
        for replica in self.replicas:
            link = "<>" if replica.name == self.co_master else ">"
            yield f"{replica.source}{link}{replica.name} {replica.condition.value}" + ", no ack" * (
                not replica.acknowledges
            )
        yield "privileged account" * self.privileged
        yield "TLS" * self.tls
        yield self.mistake
        yield from self.surroundings.phrases()
        for event in self.history:
            before = event.before and f" from {event.before}"
            yield f"{'late' if event.late else 'earlier'} {event.change.value} of {event.server}{before}"
        if self.operation:
            yield " ".join(self.operation)
            return
        yield "idle" * self.idle
        yield self.ahead and f"{self.ahead} ahead"
        yield self.in_flight
        yield self.fault.value.replace("victim", self.victim)
        yield f"{self.direction} only" * (self.direction != "both")
        yield "during the recovery" * self.restart_in_recovery
        if self.second:
            when = "at the same time" if self.second.together else "during the recovery"
            yield f"{self.victim} {self.second.kind} {when}"


# Drawing. Replica "a" replicates from the master, survives, and can be promoted at least on request, so
# there is always a way to restore writes.

_FAULTS = dict.fromkeys(Fault, 2) | {
    Fault.KILL: 13,
    Fault.HOST_LOST: 5,
    Fault.HANG: 3,
    Fault.ISOLATED: 3,
    Fault.ISOLATED_WITH_VICTIM: 4,
    Fault.CUT_FROM_VICTIM: 1,
}
_CONDITIONS = {condition: 1 for condition in Condition if condition not in NOT_SIMULATED} | {
    Condition.HEALTHY: 9,
    Condition.DELAYED: 2,
}
_CONDITIONS_OF_A = {
    Condition.HEALTHY: 20,
    Condition.LAGGING: 3,
    Condition.PURGED: 3,
    Condition.ERRANT: 2,
    Condition.DOWNTIMED: 1,
    Condition.MUST_NOT: 1,
    Condition.SQL_STOPPED: 1,
}
_DURABILITIES: dict[Durability, int] = {"async": 1, "timeout": 1, "lossless": 3}


def scenario_of(seed: int) -> Scenario:
    rng = random.Random(seed)
    outline = Scenario(
        name=str(seed),
        flavour="mysql" if seed % 2 else "mariadb",
        durability=weighted(rng, _DURABILITIES),
        replicas=(),
        fault=weighted(rng, _FAULTS),
        relay_log_recovery=rng.random() < 0.5,
        performance_schema=rng.random() < 0.3,
        idle=rng.random() < 0.3,
    )
    changes = rng.sample(list(Change), weighted(rng, {0: 3, 1: 5, 2: 2}))
    if set(changes) <= {Change.RELOCATE, *_PROMOTIONS}:
        del changes[1:]
    late = rng.random() < 0.5
    while True:
        drawn = _with_fault(rng, _with_cluster(rng, outline))
        history = [_event(rng, drawn, change, late=late and change is changes[-1]) for change in changes]
        drawn = replace(drawn, history=tuple(history))
        if is_feasible(drawn):
            return replace(drawn, restart_in_recovery=drawn.fault in RESTARTS and rng.random() < 0.5)


def weighted[T](rng: random.Random, weights: Mapping[T, int]) -> T:
    return rng.choices(list(weights), list(weights.values()))[0]


def _with_cluster(rng: random.Random, outline: Scenario) -> Scenario:
    shape = weighted(rng, {"flat": 4, "tiered": 4, "co-master": 3})
    all_acknowledge = rng.random() < 0.5
    replicas: list[Replica] = []
    for name in "abcde"[: weighted(rng, {1: 3, 2: 6, 3: 6, 4: 3, 5: 2})]:
        sources = [
            replica.name
            for replica in replicas
            if replica.source == MASTER and replica.condition not in ABSENT
        ]
        source = rng.choice(sources) if sources and shape != "flat" and rng.random() < 0.45 else MASTER
        condition = weighted(rng, _CONDITIONS if replicas else _CONDITIONS_OF_A)
        replicas.append(Replica(name, condition, source, all_acknowledge or rng.random() < 0.5))
    names = [MASTER, *(replica.name for replica in replicas)]
    may_wait_for_two = outline.flavour == "mysql" and outline.durability != "async" and len(replicas) > 2
    return replace(
        outline,
        replicas=tuple(replicas),
        co_master="a" if shape == "co-master" else "",
        order=tuple(rng.sample(names, len(names))),
        wait_count=2 if may_wait_for_two and rng.random() < 0.25 else 1,
    )


def _with_fault(rng: random.Random, drawn: Scenario) -> Scenario:
    running = [replica.name for replica in drawn.replicas_of(MASTER) if replica.condition not in ABSENT]
    victim = rng.choice(running[1:] or running)
    if drawn.fault in _VICTIM_LOST or drawn.fault is Fault.ISOLATED_WITH_VICTIM:
        drawn = replace(drawn, victim=victim)
    elif drawn.fault in DEATHS and rng.random() < 0.3:
        second = SecondFailure(rng.choice(("killed", "host lost", "restarts")), rng.random() < 0.4)
        drawn = replace(drawn, victim=victim, second=second)
    if drawn.cuts() and drawn.fault is not Fault.HOST_LOST:
        drawn = replace(drawn, direction=rng.choice(("both", "both", "outgoing", "incoming")))
    if drawn.fault in DEATHS | RESTARTS and rng.random() < 0.3:
        return replace(drawn, ahead=rng.choice([MASTER, *running, *running[1:]]))
    return replace(drawn, in_flight=weighted(rng, {"": 8, "large transaction": 1, "DDL": 1}))


def _event(rng: random.Random, drawn: Scenario, change: Change, *, late: bool) -> Event:
    if change is Change.DURABILITY:
        before = rng.choice([durability for durability in _DURABILITIES if durability != drawn.durability])
        return Event(change, MASTER, before, late)
    source = rng.choice(drawn.names) if change is Change.RELOCATE else ""
    return Event(change, rng.choice(drawn.replicas).name, source, late)


def is_feasible(drawn: Scenario) -> bool:
    """Return whether the history can be played, and the master can commit until it fails."""
    unsteady = {event.server for event in drawn.history if event.change is not Change.RESTART}
    if drawn.fault in _VICTIM_LOST:
        unsteady.add(drawn.victim)
    steady = [
        replica
        for replica in drawn.replicas_of(MASTER)
        if replica.acknowledges and replica.name not in unsteady
        if replica.condition not in ABSENT | {Condition.BACKUP_LOCK}
    ]
    return (
        drawn.victim != "a"
        and len(steady) >= drawn.wait_count
        and all(_can_happen(drawn, event) for event in drawn.history)
    )


def _can_happen(drawn: Scenario, event: Event) -> bool:
    if event.change is Change.DURABILITY:
        return True
    involved = [event.server]
    source = next(replica.source for replica in drawn.replicas if replica.name == event.server)
    is_leaf = not drawn.replicas_of(event.server) and event.server != drawn.co_master
    possible = is_leaf or event.change is Change.ACKNOWLEDGING
    if event.change is Change.RELOCATE:
        possible &= event.before not in (event.server, source)
        involved += [
            source,
            event.before,
            *(replica.source for replica in drawn.replicas if replica.name == event.before),
        ]
    elif event.change in _PROMOTIONS:
        possible &= source == MASTER and not drawn.co_master
        involved = list(drawn.names)
    harmless = {Condition.HEALTHY, Condition.MUST_NOT, Condition.LAGGING, Condition.BACKUP_LOCK}
    # locks are taken after the late events
    return possible and (not event.late or all(drawn.condition_of(name) in harmless for name in involved))
