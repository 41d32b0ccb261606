"""Defines the services and the state that the steps of a change depend on."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Protocol

from services.changes.client_traffic import WITHOUT_PROXY, Clients
from services.changes.commit_locks import CommitLock, CommitLocks
from services.changes.deposed_locks import DeposedLocks
from services.changes.journal.recovery_record import RecoveryRecord
from services.changes.journal.saved_state import BEFORE_KIND, encode_states
from services.changes.sessions import Sessions
from services.changes.step_errors import StepFailedError
from services.changes.steps.channel_settings import ChannelState
from services.changes.steps.replication_account import ChannelTemplate, ReplicationAccount, read_account
from services.changes.wait_reports import WaitReporter
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.raised_limits import RaisedLimit
from services.model.records.durability_record import DurabilityRecord
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.model.writer_change import WriterChange
from services.mysql.connection import Login
from services.mysql.session import FencedSession, LeaderLease
from services.planning.plan import Step
from services.planning.timing import Timing

DECIDED_KIND = "decided"
"""The kind of the journal entries that ``Environment.decide`` writes."""
CHANNEL_KIND = "channel"
"""The kind of the journal entries that ``Environment.remember_channel`` writes."""
_FRESH_SECONDS = 0.1


@dataclass(slots=True)
class ReadAhead:
    with_stop: dict[InstanceKey, Instance] = field(default_factory=dict)
    """The last known state of the replicas to read in the same packet that stops their IO thread."""
    with_opening: tuple[InstanceKey, ...] = ()
    """The replicas whose channels are read while the candidate is being made writable."""
    channels: dict[InstanceKey, asyncio.Task[ChannelState | None]] = field(default_factory=dict)
    _stopped: dict[InstanceKey, tuple[float, Instance]] = field(default_factory=dict)

    def put_stopped(self, replica: Instance) -> None:
        self._stopped[replica.key] = time.monotonic(), replica

    def take_stopped(self, key: InstanceKey) -> Instance | None:
        """Pop a replica's saved state. Return None if it is stale because another replica stopped slowly."""
        at, replica = self._stopped.pop(key, (0.0, None))
        return replica if time.monotonic() - at < _FRESH_SECONDS else None


class Journal(Protocol):
    """Records the intent of each step before it runs, and its outcome afterwards."""

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        """Write the entries atomically and durably. Raise an error if the write fails."""
        ...

    async def note(self, message: str) -> None:
        """Add a line for operators to the recovery's audit log. This never fails or blocks for long."""
        ...


class ClusterStore(Protocol):
    """Reads and updates the stored records of the cluster that is being changed."""

    async def depose(self, old: InstanceKey, new: InstanceKey) -> None:
        """Record ``new`` as the master, and ``old`` as a deposed master that must stay read-only."""
        ...

    async def depose_candidate(self, candidate: InstanceKey) -> None:
        """Record an abandoned candidate that may be writable, so that it is fenced like a deposed master."""
        ...

    async def hand_over(self, old: InstanceKey, new: InstanceKey) -> None:
        """Record ``new`` as the master after a takeover, in which ``old`` becomes a replica."""
        ...

    def record_write_state(self, server: InstanceKey, *, is_writable: bool) -> None:
        """Record that an operator's command has made a server writable or read-only."""
        ...

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        """Record that any successor of the master needs these transactions. Raises ExecutionError."""
        ...

    async def record_failed_reconnect(self, replica: InstanceKey) -> None:
        """Record that a replica did not reconnect after a restart of its IO thread. This never fails."""
        ...

    async def is_master(self, server: InstanceKey) -> bool: ...

    async def why_not_reopen(self, server: InstanceKey) -> str:
        """Run the write gate on fresh polls, for a rollback or a resumed step. Return its refusal, or ""."""
        ...

    async def record_missing_channels(self, master: InstanceKey, sources: Sequence[InstanceKey]) -> None:
        """Record the external sources to which a new master has no channel, which may be none."""
        ...

    def restarting_receiver(self, replica: FencedSession) -> AbstractAsyncContextManager[int]:
        """Have the IO thread started again if the block is interrupted. Yield its network timeout."""
        ...

    async def raised_limits(self, server: InstanceKey) -> dict[str, RaisedLimit]: ...

    async def store_raised_limits(self, server: InstanceKey, limits: Mapping[str, RaisedLimit]) -> None: ...

    async def store_durability(self, master: InstanceKey, record: DurabilityRecord) -> None: ...


class StepHooks(Protocol):
    """The hooks that run as steps of a plan. Each method returns why they failed, or ""."""

    @property
    def facts_text(self) -> str:
        """The hook context as JSON, which is journalled for a later term. It is "" if hooks are skipped."""
        ...

    async def fence(self, failed: InstanceKey, candidate: InstanceKey, /) -> str: ...

    async def copy(self, donor: InstanceKey, stop_reason: Callable[[], str]) -> str: ...


class Supervisor:
    """Lets the code that drives a plan intervene in its steps. The base class never intervenes."""

    def stop_reason(self) -> str:
        """Return why the change must stop, or ""."""
        return ""

    async def reconsider(self, step: Step, waited: float) -> None:
        """Raise StepFailedError to abort a waiting step. Steps call this repeatedly while they wait."""
        if reason := self.stop_reason():
            raise StepFailedError(step, reason)

    async def unblock(self, step: Step, session: FencedSession, seconds: float) -> None:
        """React to an SQL thread that has waited ``seconds`` for a lock. This may raise StepFailedError."""

    def made_writable(self, server: InstanceKey) -> None:
        """React to a server that has just become writable, before the step is journalled."""

    async def during_switch(self) -> None:
        """Run the steps that share a stage with SWITCH, while no server is writable."""


@dataclass(slots=True)
class ChangeState:
    """The state that a change collects. A later term restores the first four fields from the journal."""

    before: dict[InstanceKey, Instance] = field(default_factory=dict)
    """The state of each server before the change touched it, which a rollback restores."""
    channels: dict[InstanceKey, ChannelTemplate] = field(default_factory=dict)
    """The channel settings to apply to each server, or the settings that it had before its promotion."""
    names: dict[InstanceKey, InstanceKey] = field(default_factory=dict)
    """Maps the other names that replicas may use for a server to that server's key."""
    decided: dict[int, str] = field(default_factory=dict)
    """The values that steps saved with ``Environment.decide`` before changing a server, by step number."""
    same: dict[tuple[InstanceKey, InstanceKey], asyncio.Task[bool | None]] = field(default_factory=dict)
    """Caches whether two endpoints are the same server."""
    external_accounts: dict[InstanceKey, ReplicationAccount] = field(default_factory=dict)
    skipped_positions: tuple[tuple[str, str], ...] = ()
    """`ExternalChannel.skipped`, as it was when the old master's channels had stopped."""
    ahead: ReadAhead = field(default_factory=ReadAhead)
    closed: dict[InstanceKey, str] = field(default_factory=dict)
    """Why applications cannot write to a new master although it is writable, or "" if they can."""
    reopened: set[InstanceKey] = field(default_factory=set)
    """The successors that were made writable although the old master was read-only."""
    positioned: set[InstanceKey] = field(default_factory=set)
    """The old masters that got their start position while they were still writable, and hold no lock."""
    fenced_at_admin_port: str | None = None
    """The executed GTID set of a failed master that responded only at that port, and is replaced anyway."""
    commit_lock: CommitLock | None = None
    """The lock on the old master of a takeover. The caller of the change ends it after the post hooks."""
    reconnected: set[InstanceKey] = field(default_factory=set)
    """The replicas that have connected after RECONNECT_RECEIVER restarted their IO threads."""
    limits_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Concurrent steps take turns in raising a master's limits."""
    side_effects: list[str] = field(default_factory=list)
    """The unplanned changes to settings, which are added to the summary in the log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    """The sessions, journal, settings and state that are available to the steps of one change."""

    recovery_uid: str
    lease: LeaderLease
    sessions: Sessions
    login: Login
    journal: Journal
    cluster: ClusterStore
    utc_now: Callable[[], str]
    hooks: StepHooks | None = None
    clients: Clients = WITHOUT_PROXY
    announce_writer: Callable[[WriterChange], None] = lambda _change: None
    commit_locks: CommitLocks = field(default_factory=CommitLocks)
    deposed_locks: DeposedLocks | None = None
    """None outside a registered change, because only the store shows when such a lock must end."""
    cluster_id: str = ""
    is_managed: bool = False
    """Whether the cluster has a ``DurabilityPolicy``."""
    supervisor: Supervisor = field(default_factory=Supervisor)
    timing: Timing = field(default_factory=Timing)
    configured_account: ReplicationAccount | None = None
    credentials_query: str = ""
    detach_lost: bool = False
    state: ChangeState = field(default_factory=ChangeState)
    waits: WaitReporter = field(default_factory=WaitReporter)
    record: RecoveryRecord = field(default_factory=RecoveryRecord)

    async def replication_account(self, replica: FencedSession) -> ReplicationAccount | None:
        """Read the account with which a replica connects to its source. Return None if it is unreadable."""
        return self.configured_account or await read_account(replica, self.credentials_query)

    @property
    def account_key(self) -> str:
        """The key from which the replication account comes, or "" if it is read from a channel."""
        if self.configured_account:
            return "ReplicationPassword"
        return "ReplicationCredentialsQuery" if self.credentials_query else ""

    def entry(
        self,
        kind: str,
        detail: str,
        number: int = 0,
        key: InstanceKey = NO_KEY,
        phase: JournalPhase = JournalPhase.INTENT,
    ) -> JournalEntry:
        return JournalEntry(
            recovery_uid=self.recovery_uid,
            term=self.lease.term,
            step_no=number,
            kind=kind,
            instance=key,
            phase=phase,
            detail=detail,
            at=self.utc_now(),
        )

    async def decide(self, step: Step, text: str) -> None:
        """Journal a value that the step needs if it is repeated after it has changed the server."""
        await self.journal.write([self.entry(DECIDED_KIND, text, step.number, step.instance)])
        self.state.decided[step.number] = text

    async def save_prior_state(self, before: Instance, step: Step) -> None:
        """Journal the state of a server that the plan did not expect to be up, before a step changes it."""
        if before.key not in self.state.before:
            await self.journal.write(
                [self.entry(BEFORE_KIND, json.dumps(encode_states([before])), step.number, before.key)]
            )
            self.state.before[before.key] = before

    async def remember_channel(self, step: Step, key: InstanceKey, template: ChannelTemplate) -> None:
        detail = json.dumps({"name": template.name, "options": template.options})
        await self.journal.write([self.entry(CHANNEL_KIND, detail, step.number, key)])
        self.state.channels[key] = template
        self.sessions.set_channel_name(key, template.name)
