"""Plans and refusals: values that can be shown, journalled and executed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from itertools import count, groupby
from typing import Any

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey

__all__ = [
    "COMMITS_WAIT",
    "DISCARD_SURPLUS",
    "ENDING_SESSIONS",
    "EVEN_IF_STALLED",
    "EVEN_IF_WRITABLE",
    "FOLLOWING",
    "HAS_LOST_DATA",
    "MOVING",
    "NOT_REPEATED",
    "START_APPLIER",
    "Cause",
    "Plan",
    "Ranked",
    "Refusal",
    "RefusalCode",
    "SemiSync",
    "Step",
    "StepKind",
    "StepList",
    "in_sequence",
    "stages_of",
    "turning_point",
]


class StepKind(str, Enum):
    """What a step does to its instance. The executor has one action for each."""

    STOP_RECEIVER = "stop-receiver"
    DRAIN = "drain"
    COVER = "cover"
    CLOSE_MASTER = "close-master"
    DIAL_OLD_MASTER = "dial-old-master"
    SEMI_SYNC_SOURCE = "semi-sync-source"
    FENCE = "fence"
    DEPOSE = "depose"
    OPEN = "open"
    DETACH = "detach"
    FORGET_SOURCE = "forget-source"
    REPOINT = "repoint"
    VERIFY = "verify"
    KEEP_RELAY_LOG = "keep-relay-log"
    ABORT_APPLIER = "abort-applier"
    # of planned operations
    MOVE = "move"
    MOVE_BELOW = "move-below"
    MOVE_UP = "move-up"
    FOLLOW = "follow"
    REJOIN = "rejoin"
    CHECK_TAKEOVER = "check-takeover"
    SWITCH = "switch"
    SEMI_SYNC_SOURCE_OFF = "semi-sync-source-off"
    SEMI_SYNC_SOURCE_ON = "semi-sync-source-on"
    SEMI_SYNC_REPLICA = "semi-sync-replica"
    RELEASE_WRITES = "release-writes"
    START_REPLICATION = "start-replication"
    STOP_REPLICATION = "stop-replication"
    CLOSE = "close"
    EXECUTE_RETRIEVED = "execute-retrieved"
    RESTART_RECEIVER = "restart-receiver"
    RESTART_APPLIER = "restart-applier"
    REATTACH = "reattach"
    SET_DELAY = "set-delay"
    SET_ACCOUNT = "set-account"
    USE_GTID = "use-gtid"
    USE_POSITION = "use-position"
    SKIP_TRANSACTION = "skip-transaction"
    FORGET_ERRANT = "forget-errant"
    INJECT_EMPTY = "inject-empty"
    FLUSH_LOGS = "flush-logs"
    PURGE_LOGS = "purge-logs"
    KILL_QUERY = "kill-query"
    STOP_SCHEDULER = "stop-scheduler"
    START_SCHEDULER = "start-scheduler"
    ENABLE_EVENTS = "enable-events"
    CHECK_NO_EXTRA = "check-no-extra"
    # of rebuilds
    CHECK_REBUILD = "check-rebuild"
    COPY_DATA = "copy-data"
    AWAIT_RESTART = "await-restart"
    DISABLE_EVENTS = "disable-events"
    # of durability policies
    RECORD_DURABILITY = "record-durability"
    AWAIT_REPLICAS = "await-replicas"
    CONFIRM_BLOCKED = "confirm-blocked"
    # of rollbacks: each restores one aspect of the state that was journalled before the change
    RESTORE_WRITES = "restore-writes"
    RESTORE_SEMI_SYNC_SOURCE = "restore-semi-sync-source"
    RESTORE_SEMI_SYNC_REPLICA = "restore-semi-sync-replica"
    RESTORE_SOURCE = "restore-source"
    RESTORE_THREADS = "restore-threads"


START_APPLIER = "start-applier"
"""Argument of DRAIN and STOP_RECEIVER: the replica is promoted although it is stopped or delayed."""
EVEN_IF_STALLED = "even-if-stalled"
"""Argument of STOP_RECEIVER: also on MariaDB with a stopped SQL thread, where that cannot be undone."""
DISCARD_SURPLUS = "discard-surplus"
"""Argument of REPOINT by GTID: its relay log ends with transactions that were never acknowledged."""
ENDING_SESSIONS = "ending-sessions"
"""Argument of CLOSE: clients are disconnected, and their waiting commits end unconfirmed."""
HAS_LOST_DATA = "has-lost-data"
"""Argument of DIAL_OLD_MASTER: its transactions are not the cluster's, so they are not fetched."""
EVEN_IF_WRITABLE = "even-if-writable"
"""The same in a forced failover, which also fences such a master if it takes writes."""
COMMITS_WAIT = "commits-wait"
"""Argument of CONFIRM_BLOCKED: waiting commits are the only evidence, so they must still wait."""

MOVING = frozenset({StepKind.MOVE, StepKind.MOVE_BELOW, StepKind.MOVE_UP})
"""Steps that give a working replica another source."""
FOLLOWING = frozenset({StepKind.FOLLOW, StepKind.REJOIN})
"""Steps that create a replication channel."""
NOT_REPEATED = frozenset({StepKind.KILL_QUERY, StepKind.COPY_DATA})
"""Steps that are left out after an interruption: they would affect something else by then."""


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
    argument: str = ""
    """What a kind of step needs beside a server, as text: a number of seconds, the name of a file.
    REPOINT to a ``place``: where in its present source's binary log the replica must stand, if it matters."""
    threads: str = ""
    """Of a channel that is changed: the threads that run afterwards, as "receiver applier", or "none".
    For a new source, "" means both."""
    may_hang: bool = False
    """STOP_RECEIVER: the source does not answer, so the receiver may hang in its connect."""
    required: bool = True
    """False: its failure is recorded and the plan goes on (a replica that is lost)."""
    what: str = ""  # in words, for the audit
    undo: str = ""  # in words, what an abort does about it

    def starts(self, thread: str) -> bool:
        """Of a step that sets a new source: whether the "receiver" or the "applier" runs afterwards."""
        return not self.threads or thread in self.threads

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
    """What will be done, in order, and why this candidate."""

    cluster_id: str
    failed: InstanceKey
    candidate: InstanceKey
    steps: tuple[Step, ...]
    ranking: tuple[Ranked, ...] = ()
    lost: Mapping[InstanceKey, str] = field(default_factory=dict)  # replicas that are left behind, and why
    notes: tuple[str, ...] = ()  # what an operator should know about the result
    abandoned: str = ""
    """Possibly acknowledged transactions that reachable replicas hold and the candidate does not get."""
    acknowledging: tuple[InstanceKey, ...] = ()
    substitutes: tuple[InstanceKey, ...] = ()
    """Replicas that can acknowledge in place of those that fail to follow, the best first."""
    warning: str = ""
    """Why the new master will not be able to commit; also in ``notes``."""


class RefusalCode(str, Enum):
    """Why no replica is promoted. The values are stored in the records of recoveries."""

    ACKNOWLEDGED_WRITES_MISSING = "acknowledged-writes-missing"
    NO_ELIGIBLE_REPLICA = "no-eligible-replica"
    BACKLOG_UNAVAILABLE = "backlog-unavailable"
    MAY_LOSE_ACKNOWLEDGED_WRITES = "may-lose-acknowledged-writes"
    TOPOLOGY_CHANGED = "topology-changed"
    NOT_COMPARABLE = "not-comparable"
    WRITE_GATE = "write-gate"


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

    @property
    def rule(self) -> str:
        """As numbered in docs/recovery.md."""
        return f"rule {_RULE_NUMBERS[self.cause.code]}"

    @property
    def reason(self) -> str:
        return self.cause.text

    def __str__(self) -> str:
        return "; ".join(filter(None, (f"refused ({self.rule}): {self.reason}", self.loss, self.way)))
