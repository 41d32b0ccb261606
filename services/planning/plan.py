"""Data classes for plans and refusals, which can be displayed, journalled and executed."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import count, groupby
from typing import Any

from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.step_kinds import StepKind
from services.planning.step_options import NO_OPTIONS, StepOptions, Threads

_SUMMARY_STEPS = 5
PLAN_CHANGED = Advice(
    "the topology has changed since this was planned, and nothing was done",
    "plan it again",
    kind=AdviceKind.PLAN_CHANGED,
)


@dataclass(frozen=True, slots=True)
class SemiSync:
    """The source-side semi-sync settings that a new master inherits (failover rule 11)."""

    wait_point: str
    wait_count: int
    timeout_ms: int
    wait_no_replica: bool = True

    @classmethod
    def of(cls, server: Instance) -> SemiSync:
        return cls(
            wait_point=server.semi_sync_master_wait_point,
            wait_count=server.semi_sync_master_wait_count,
            timeout_ms=server.semi_sync_master_timeout_ms,
            wait_no_replica=server.semi_sync_master_wait_no_replica,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One action on one server. Stages run in order, and the steps within a stage run concurrently."""

    number: int
    stage: int
    kind: StepKind
    instance: InstanceKey
    source: InstanceKey = NO_KEY
    """The new source (FETCH_MISSING, REPOINT), the current one (DETACH), or the candidate (DEPOSE, FENCE)."""
    source_name: str = ""
    """For FETCH_MISSING and REPOINT, a registered host name to configure instead of the source's own."""
    gtid_set: str = ""
    """The GTIDs that DRAIN or FETCH_MISSING must reach. For RECHECK_OLD_MASTER, those of the candidate."""
    by_position: bool = False
    """Without GTID, DRAIN applies all complete transactions, and RECHECK_OLD_MASTER compares no GTIDs."""
    place: str = ""
    """Without GTID, the ``file:position`` where REPOINT starts or VERIFY expects the binary log to end."""
    semi_sync: SemiSync | None = None  # for SEMI_SYNC_SOURCE
    semi_sync_replica: bool = False  # for REPOINT: enable replica-side semi-sync
    options: StepOptions = NO_OPTIONS
    """The options, of the type that the step kind declares. They are optional if all fields have defaults."""
    threads: Threads = Threads.DEFAULT
    may_hang: bool = False
    """For STOP_RECEIVER: the source is unresponsive, so the IO thread may hang in a connection attempt."""
    required: bool = True
    """If False, a failure (such as a lost replica) is recorded and the plan continues."""
    what: str = ""  # the description for the audit log
    undo: str = ""  # the description of the rollback action

    def __post_init__(self) -> None:
        expected = self.kind.options
        if self.options is NO_OPTIONS:
            object.__setattr__(self, "options", expected())
        elif not isinstance(self.options, expected):
            raise TypeError(f"{self.kind.value} takes {expected.__name__}, not {self.options}")

    def options_as[Options: StepOptions](self, family: type[Options]) -> Options:
        assert isinstance(self.options, family), f"{self.kind.value} has no {family.__name__}"
        return self.options

    @property
    def starts_receiver(self) -> bool:
        """Return whether the IO thread is started after this step has changed the source."""
        return self.threads is Threads.DEFAULT or self.threads.has_receiver

    @property
    def starts_applier(self) -> bool:
        """Return whether the SQL thread is started after this step has changed the source."""
        return self.threads is Threads.DEFAULT or self.threads.has_applier

    @property
    def title(self) -> str:
        return f"{self.kind.value} {self.instance}"


class StepList:
    def __init__(self, first_step: int = 1, *, first_stage: int = 1) -> None:
        self.made: list[Step] = []
        self.stages = count(first_stage)
        self._numbers = count(first_step)

    def add(self, stage: int, kind: StepKind, instance: InstanceKey, what: str, **more: Any) -> None:
        self.made.append(
            Step(number=next(self._numbers), stage=stage, kind=kind, instance=instance, what=what, **more)
        )

    def add_stage(self, steps: Sequence[Step]) -> None:
        """Append the steps as a new stage. An empty list does not use up a stage number."""
        stage = next(self.stages) if steps else 0
        self.made += [replace(step, number=next(self._numbers), stage=stage) for step in steps]


def in_sequence(steps: Iterable[Step], first: int = 1) -> tuple[Step, ...]:
    """Number the steps and give each its own stage, so that they run sequentially."""
    return tuple(replace(step, number=number, stage=number) for number, step in enumerate(steps, first))


def stages_of(steps: Iterable[Step]) -> list[list[Step]]:
    return [list(stage) for _, stage in groupby(steps, key=lambda step: step.stage)]


def point_of_no_return(steps: Sequence[Step]) -> Step:
    """Return the point of no return: the step that makes a server writable or, failing that, the DEPOSE."""
    openings = [step for step in steps if step.kind is StepKind.MAKE_WRITABLE]
    return (openings or [step for step in steps if step.kind is StepKind.DEPOSE])[-1]


@dataclass(frozen=True, slots=True, kw_only=True)
class RankingEntry:
    """A replica's entry in the ranking: whether it may be promoted, and the reasons for its rank."""

    key: InstanceKey
    promotable: bool
    reasons: tuple[str, ...]
    missing: str = ""  # transactions that only other replicas have
    errant: str = ""
    remarks: tuple[str, ...] = field(default=(), compare=False)
    """The reasons that never rule a replica out. They are not stored in the journal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The ordered steps of a change. Stages run in order, and the steps within a stage run concurrently."""

    name: str
    """The operation's name in the API, such as ``relocate-replicas``."""
    subject: InstanceKey
    """The server that the operation targets."""
    steps: tuple[Step, ...]
    successor: InstanceKey = NO_KEY
    """The new master in a takeover or, in a regrouping, the replica that becomes the source of the others."""
    checks: tuple[str, ...] = ()
    """The preconditions that were verified during planning."""
    left_out: Mapping[InstanceKey, str] = field(default_factory=dict)
    """The servers that the plan cannot handle, such as replicas that a failover loses, with the reasons."""
    notes: tuple[str, ...] = ()
    """Information that an operator should read before confirming the plan."""
    loss: int | None = None
    """For a forced failover, the minimum number of transactions that will be lost."""
    warning: str = ""
    """A warning about blocked commits or the risks of a rebuild. It is also in the notes and the reply."""

    @property
    def switch(self) -> Step | None:
        """Return a takeover's switch step. Failures before it are rolled back, and later ones are not."""
        return next((step for step in self.steps if step.kind is StepKind.SWITCH), None)

    @property
    def id(self) -> str:
        """Return a hash that is equal for plans that perform the same actions on the same servers."""
        steps = ((step.stage, step.kind.value, str(step.instance), str(step.source)) for step in self.steps)
        left_out = sorted(map(str, self.left_out))
        identity = (self.name, str(self.subject), str(self.successor), *steps, *left_out)
        return hashlib.sha256(repr(identity).encode()).hexdigest()[:32]

    @property
    def summary(self) -> str:
        steps = "; ".join(f"{step.instance}: {step.what}" for step in self.steps[:_SUMMARY_STEPS])
        return f"run these steps: {steps}{'; …' if len(self.steps) > _SUMMARY_STEPS else ''}"

    @property
    def servers(self) -> tuple[InstanceKey, ...]:
        named = (key for step in self.steps for key in (step.instance, step.source))
        return tuple(dict.fromkeys(key for key in named if key != NO_KEY))


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverPlan(Plan):
    """A plan that replaces a failed master, its ``subject``, with the reasons for the choice of successor."""

    name: str = ""
    cluster_id: str
    ranking: tuple[RankingEntry, ...] = ()
    abandoned: str = ""
    """Possibly acknowledged transactions that reachable replicas have, but the successor will not get."""
    consequences: tuple[str, ...] = ()
    """The notes on lost data, weaker settings and ``read_only``, which the log and the reply repeat."""
    closed: str = ""
    """The successor's settings that keep applications out, and their fix. ``warning`` includes this."""
    acknowledging: tuple[InstanceKey, ...] = ()
    substitutes: tuple[InstanceKey, ...] = ()
    """Standby semi-sync replicas, best first, to replace any that fail to connect to the new master."""


class RefusalCode(StrEnum):
    """The reason why no replica is promoted. The values are stored in recovery records."""

    ACKNOWLEDGED_WRITES_MISSING = "acknowledged-writes-missing"
    NO_ELIGIBLE_REPLICA = "no-eligible-replica"
    BACKLOG_UNAVAILABLE = "backlog-unavailable"
    MAY_LOSE_ACKNOWLEDGED_WRITES = "may-lose-acknowledged-writes"
    TOPOLOGY_CHANGED = "topology-changed"
    NOT_COMPARABLE = "not-comparable"
    WRITE_GATE = "write-gate"
    PRECONDITION = "precondition"
    """A precondition of an operation or repair fails. This code is never stored."""


_RULE_NUMBERS = {
    RefusalCode.ACKNOWLEDGED_WRITES_MISSING: 1,
    RefusalCode.NO_ELIGIBLE_REPLICA: 2,
    RefusalCode.BACKLOG_UNAVAILABLE: 2,
    RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES: 3,
    RefusalCode.TOPOLOGY_CHANGED: 6,
    RefusalCode.NOT_COMPARABLE: 10,
    RefusalCode.WRITE_GATE: 10,
}


@dataclass(frozen=True, slots=True)
class Cause:
    code: RefusalCode
    text: str
    unreachable: tuple[InstanceKey, ...] = ()
    """Replicas that may hold acknowledged writes."""
    bans: str = ""
    """The part of the text that says why each replica is ruled out, if that is the whole cause."""
    remedy: str = field(default="", compare=False)
    """How to remove the cause without a loss. It becomes a part of the refusal's ``way``, which is stored."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """A decision to change nothing, with the reason and the loss that a forced promotion would cause."""

    cause: Cause
    ranking: tuple[RankingEntry, ...] = ()
    loss: str = ""
    """A description of the minimum loss: the failed master's last known transactions that no replica has."""
    way: str = ""
    """Instructions for promoting a replica anyway, if that is possible."""

    @classmethod
    def because(cls, reason: str) -> Refusal:
        """Refuse an operation or a repair. The reason names the failed precondition and the fix."""
        return cls(cause=Cause(RefusalCode.PRECONDITION, reason))

    @property
    def rule(self) -> str:
        """Return the number of the rule in docs/concepts/failover.md that forbids it, as "rule N"."""
        return f"rule {_RULE_NUMBERS[self.cause.code]}"

    @property
    def reason(self) -> str:
        return self.cause.text

    def __str__(self) -> str:
        if self.cause.code is RefusalCode.PRECONDITION:
            return self.reason
        return "; ".join(filter(None, (f"refused ({self.rule}): {self.reason}", self.loss, self.way)))
