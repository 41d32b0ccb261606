"""Plans and refusals: values that can be shown, journalled and executed."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from itertools import count, groupby
from typing import Any, TypeVar

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.step_kinds import StepKind
from services.planning.step_options import NO_OPTIONS, StepOptions, Threads

__all__ = [
    "PLAN_CHANGED",
    "Cause",
    "FailoverPlan",
    "Plan",
    "Ranked",
    "Refusal",
    "RefusalCode",
    "SemiSync",
    "Step",
    "StepList",
    "in_sequence",
    "stages_of",
    "turning_point",
]

_SUMMARY_STEPS = 5
PLAN_CHANGED = "the topology has changed since this was planned, and nothing was done: plan it again"
"""Why a plan that was confirmed is refused."""
_Options = TypeVar("_Options", bound=StepOptions)


@dataclass(frozen=True, slots=True)
class SemiSync:
    """Source-side settings of semi-synchronous replication, carried from the failed master (rule 11)."""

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
    """One act on one instance. Steps of one ``stage`` run side by side, stages one after another."""

    number: int
    stage: int
    kind: StepKind
    instance: InstanceKey
    source: InstanceKey = NO_KEY
    """COVER, REPOINT: the new source; DETACH: the present one; DEPOSE, FENCE: the candidate."""
    source_name: str = ""
    """COVER, REPOINT: the host to configure for the source, if one is registered; else the source's own."""
    gtid_set: str = ""
    """DRAIN, COVER: what must have been executed afterwards; DIAL_OLD_MASTER: what the candidate has then."""
    by_position: bool = False
    """Without GTID. DRAIN: all that is complete in the relay log; DIAL_OLD_MASTER: no set to compare with."""
    place: str = ""
    """Without GTID, ``file:position``. REPOINT: where to begin; VERIFY: where its own binary log ends."""
    semi_sync: SemiSync | None = None  # SEMI_SYNC_SOURCE
    semi_sync_replica: bool = False  # REPOINT: the replica side goes on
    options: StepOptions = NO_OPTIONS
    """Of the type that the kind declares. It can be left out if all its fields have defaults."""
    threads: Threads = Threads.DEFAULT
    may_hang: bool = False
    """STOP_RECEIVER: the source does not answer, so the receiver may hang in its connect."""
    required: bool = True
    """False: its failure is recorded and the plan goes on (a replica that is lost)."""
    what: str = ""  # in words, for the audit
    undo: str = ""  # in words, what an abort does about it

    def __post_init__(self) -> None:
        expected = self.kind.options
        if self.options is NO_OPTIONS:
            object.__setattr__(self, "options", expected())
        elif not isinstance(self.options, expected):
            raise TypeError(f"{self.kind.value} takes {expected.__name__}, not {self.options}")

    def options_as(self, family: type[_Options]) -> _Options:
        """Return the options, which must be of the given type."""
        assert isinstance(self.options, family), f"{self.kind.value} has no {family.__name__}"
        return self.options

    @property
    def starts_receiver(self) -> bool:
        """Whether the IO thread runs after this step has changed the source."""
        return self.threads is Threads.DEFAULT or self.threads.has_receiver

    @property
    def starts_applier(self) -> bool:
        """Whether the SQL thread runs after this step has changed the source."""
        return self.threads is Threads.DEFAULT or self.threads.has_applier

    @property
    def title(self) -> str:
        return f"{self.kind.value} {self.instance}"


class StepList:
    """Numbers the steps of a plan as they are added."""

    def __init__(self, first_step: int = 1, *, first_stage: int = 1) -> None:
        self.made: list[Step] = []
        self.stages = count(first_stage)
        self._numbers = count(first_step)

    def add(self, stage: int, kind: StepKind, instance: InstanceKey, what: str, **more: Any) -> None:
        self.made.append(
            Step(number=next(self._numbers), stage=stage, kind=kind, instance=instance, what=what, **more)
        )

    def add_stage(self, steps: Sequence[Step]) -> None:
        """An empty stage gets no number."""
        stage = next(self.stages) if steps else 0
        self.made += [replace(step, number=next(self._numbers), stage=stage) for step in steps]


def in_sequence(steps: Iterable[Step], first: int = 1) -> tuple[Step, ...]:
    """Each in a stage of its own."""
    return tuple(replace(step, number=number, stage=number) for number, step in enumerate(steps, first))


def stages_of(steps: Iterable[Step]) -> list[list[Step]]:
    return [list(stage) for _, stage in groupby(steps, key=lambda step: step.stage)]


def turning_point(steps: Sequence[Step]) -> Step:
    """The last step before which all can be undone: the opening or, where nothing is opened, the deposal."""
    openings = [step for step in steps if step.kind is StepKind.OPEN]
    return (openings or [step for step in steps if step.kind is StepKind.DEPOSE])[-1]


@dataclass(frozen=True, slots=True, kw_only=True)
class Ranked:
    """One replica as a candidate: whether it may be promoted, and every reason that counted."""

    key: InstanceKey
    promotable: bool
    reasons: tuple[str, ...]
    missing: str = ""  # transactions that others hold and it does not
    errant: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What will be done, in order. Steps of one stage run side by side, stages one after another."""

    name: str
    """As the API has it: ``relocate-replicas``."""
    subject: InstanceKey
    """The server that it is about."""
    steps: tuple[Step, ...]
    successor: InstanceKey = NO_KEY
    """Of a takeover: the new master. Of a regrouping: the replica that becomes the source of the others."""
    checks: tuple[str, ...] = ()
    """What was found to hold when this was planned."""
    left_out: Mapping[InstanceKey, str] = field(default_factory=dict)
    """The servers that the plan cannot handle, such as replicas that a failover loses, with the reasons."""
    notes: tuple[str, ...] = ()
    """What a person should know before confirming it."""
    loss: int | None = None
    """Of a forced failover: at least so many transactions will be lost."""
    warning: str = ""
    """Why commits will wait afterwards, or what a rebuild risks. It is among the notes, and in the reply."""

    @property
    def switch(self) -> Step | None:
        """Of a takeover: the step before which everything can be put back, and after which nothing is."""
        return next((step for step in self.steps if step.kind is StepKind.SWITCH), None)

    @property
    def id(self) -> str:
        """The same for plans that do the same to the same servers."""
        steps = ((one.stage, one.kind.value, str(one.instance), str(one.source)) for one in self.steps)
        left_out = sorted(map(str, self.left_out))
        what = (self.name, str(self.subject), str(self.successor), *steps, *left_out)
        return hashlib.sha256(repr(what).encode()).hexdigest()[:32]

    @property
    def summary(self) -> str:
        """Its first steps, in one line."""
        steps = "; ".join(f"{step.instance}: {step.what}" for step in self.steps[:_SUMMARY_STEPS])
        return f"run these steps: {steps}{'; …' if len(self.steps) > _SUMMARY_STEPS else ''}"

    @property
    def servers(self) -> tuple[InstanceKey, ...]:
        """All that it touches."""
        named = (key for step in self.steps for key in (step.instance, step.source))
        return tuple(dict.fromkeys(key for key in named if key != NO_KEY))


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverPlan(Plan):
    """A plan that replaces a failed master, its ``subject``, with the reasons for the choice of successor."""

    name: str = ""
    cluster_id: str
    ranking: tuple[Ranked, ...] = ()
    abandoned: str = ""
    """Possibly acknowledged transactions that reachable replicas hold and the candidate does not get."""
    acknowledging: tuple[InstanceKey, ...] = ()
    substitutes: tuple[InstanceKey, ...] = ()
    """Replicas that can acknowledge in place of those that fail to follow, the best first."""


class RefusalCode(str, Enum):
    """Why no replica is promoted. The values are stored in the records of recoveries."""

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


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """Nothing is done (rule 10): why, and what a forced promotion would lose."""

    cause: Cause
    ranking: tuple[Ranked, ...] = ()
    loss: str = ""
    """A lower bound in words: what the failed master was last seen to have and no replica has."""
    way: str = ""
    """How an operator can have a replica promoted all the same, if that is possible."""

    @classmethod
    def because(cls, reason: str) -> Refusal:
        """Refuse an operation or a repair. The reason names the failed precondition and the fix."""
        return cls(cause=Cause(RefusalCode.PRECONDITION, reason))

    @property
    def rule(self) -> str:
        """The rule in docs/recovery.md that forbids the failover."""
        return f"rule {_RULE_NUMBERS[self.cause.code]}"

    @property
    def reason(self) -> str:
        return self.cause.text

    def __str__(self) -> str:
        if self.cause.code is RefusalCode.PRECONDITION:
            return self.reason
        return "; ".join(filter(None, (f"refused ({self.rule}): {self.reason}", self.loss, self.way)))
