"""What a recovery needs from the world around it."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Protocol

from services.execution.read_ahead import ReadAhead
from services.execution.recovery_record import RecoveryRecord
from services.execution.replication_account import ChannelTemplate, ReplicationAccount
from services.execution.saved_state import BEFORE_KIND, state_to_json
from services.execution.wait_reports import Waits
from services.mysql.connection import Login
from services.mysql.errors import ConnectError, LostError
from services.mysql.session import ActingSession, Mandate
from services.mysql.standby import StandbyConnections
from services.planning.plan import Step
from services.topology.durability_record import DurabilityRecord
from services.topology.instance import CheckOutcome, Instance
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.records import JournalEntry, JournalPhase

__all__ = ["CHANNEL_KIND", "DECIDED_KIND", "Environment", "Journal", "Sessions", "Timing"]

DECIDED_KIND = "decided"
"""Kind of the journal entries that ``Environment.decide`` writes."""
CHANNEL_KIND = "channel"
"""Kind of the journal entries that ``Environment.remember_channel`` writes."""
_STANDBY_SECONDS = 0.15


class Journal(Protocol):
    """Where intents and outcomes go before and after each step."""

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        """Durable when it returns; all or nothing. Raises if it could not be written."""
        ...

    async def note(self, message: str) -> None:
        """One line in the audit of this recovery, for operators. Never fails and never waits long."""
        ...


@dataclass(frozen=True, slots=True)
class Timing:
    """Bounds of a recovery's steps, in seconds."""

    dial: float = 0.5  # a fresh connection to a server that is being judged
    statement: float = 1.5  # any one statement
    stop: float = 10.0  # STOP REPLICA, which waits for a receiver that hangs in a connect
    no_progress: float = 10.0  # an applier that drains (ReasonableReplicationLagSeconds)
    drain_within: float = math.inf  # all of it, if FailMasterPromotionIfSQLThreadNotUpToDate
    obstacles: float = 5.0  # a planned takeover: for clients that would hold up the closing of the master
    catch_up: float = 20.0  # its candidate's lag (ReasonableMaintenanceReplicationLagSeconds)
    prepare: float = 300.0  # the whole catch-up, or the rollback of killed transactions
    close: float = 0.3  # the closing; nobody can write meanwhile
    switch: float = 1.0  # then, until the new master has executed everything
    connect_replica: float = 5.0  # a re-pointed receiver until it receives
    connect_in_switch: float = 0.6  # the same while no server is writable
    copy: float = 86400.0  # of a rebuild (RebuildTimeoutSeconds)
    poll: float = 0.005  # first pause between two checks of a condition; grows tenfold at most


class Sessions:
    """The acting sessions of one recovery, one per server, opened when first needed."""

    def __init__(
        self,
        login: Login,
        mandate: Mandate,
        timing: Timing,
        *,
        dry_run: bool = False,
        standby: StandbyConnections | None = None,
    ) -> None:
        self._standby = standby
        self._connect = ActingSession.open_for_reading if dry_run else ActingSession.open
        self._login = login
        self._mandate = mandate
        self._timing = timing
        self._open: dict[InstanceKey, ActingSession] = {}
        self._turns: dict[InstanceKey, asyncio.Lock] = {}
        self._silent: dict[InstanceKey, ConnectError] = {}
        self._stopping: dict[InstanceKey, asyncio.Task[None]] = {}
        self._known: dict[InstanceKey, Instance] = {}
        self.is_connect_unanswered: Callable[[InstanceKey], bool] = lambda _key: False
        """Whether a connection attempt that began earlier has already waited as long as `dial` would."""

    def know(self, instances: Iterable[Instance]) -> None:
        """From now on statements about replication name the channels that are known of these, where they
        must."""
        self._known.update({instance.key: instance for instance in instances})

    def name_channel(self, key: InstanceKey, name: str) -> None:
        """The same for a channel that is about to be created."""
        self._known[key] = replace(self._known.get(key) or Instance(key=key), channel_name=name)

    async def on(self, key: InstanceKey, *, timeout: float | None = None) -> ActingSession:
        """The session on a server; a new one if there is none or it was lost. Raises as its ``open``."""
        async with self._turns.setdefault(key, asyncio.Lock()):
            silent = self._silent.pop(key, None)
            if silent is not None:
                raise silent
            session = self._open.get(key)
            if session is None or session.closed:
                timeout = timeout or self._timing.statement
                session = await self._on_standby(key)
                session = session or await self._connect(key, self._login, self._mandate, timeout=timeout)
                self._open[key] = session
                if key in self._known:
                    session.semi_sync_names = self._known[key].semi_sync_source_names
            if key in self._known:
                session.use_channel_of(self._known[key])
            return session

    async def _on_standby(self, key: InstanceKey) -> ActingSession | None:
        """A connection that is silent proves nothing about its server: a firewall may have dropped it."""
        connection = self._standby.take(key, self._login) if self._standby is not None else None
        if connection is None:
            return None
        try:
            return await ActingSession.on(connection, self._login, self._mandate, timeout=_STANDBY_SECONDS)
        except (LostError, ConnectError):
            return None

    def at_hand(self, key: InstanceKey) -> ActingSession | None:
        """The session on a server, if it is open and no STOP is pending there."""
        session = self._open.get(key)
        return None if session is None or session.closed or key in self._stopping else session

    def has_reached(self, key: InstanceKey) -> bool:
        return key in self._open

    async def prepare(self, instances: Iterable[Instance]) -> None:
        """Open sessions on all of them side by side. An error is raised only when the session is needed.

        A server that did not answer now is not waited for a second time then. One whose host was already
        unreachable gets the short bound, because a failover waits for it.
        """
        keys = {
            one.key: self._timing.dial if one.last_check_outcome is CheckOutcome.UNREACHABLE else None
            for one in instances
        }
        opening = (self.on(key, timeout=timeout) for key, timeout in keys.items())
        found = await asyncio.gather(*opening, return_exceptions=True)
        for key, error in zip(keys, found, strict=True):
            if isinstance(error, ConnectError) and error.outcome.is_silence:
                self._silent[key] = error

    async def dial(self, key: InstanceKey) -> ActingSession:
        """A new session on a server that may be dead, within the short bound."""
        before = self._open.pop(key, None)
        if before is not None:
            await before.close()
        if self.is_connect_unanswered(key):
            raise ConnectError(key, CheckOutcome.SILENT, "a connection attempt is still unanswered")
        session = await self._connect(key, self._login, self._mandate, timeout=self._timing.dial)
        self._open[key] = session
        return session

    def stop_beside(self, session: ActingSession, *, step: str, timeout: float) -> asyncio.Task[None]:
        """Have the receiver stopped in a session beside this one. ``stopped`` awaits its return."""

        async def stop() -> None:
            beside = await session.second_session(timeout=self._timing.statement)
            try:
                await beside.act(session.dialect.stop_receiver, step=step, timeout=timeout)
            finally:
                await beside.close()

        task = asyncio.ensure_future(stop())
        task.add_done_callback(lambda done: done.cancelled() or done.exception())  # never unretrieved
        self._stopping[session.key] = task
        return task

    async def stopped(self, key: InstanceKey) -> None:
        """Wait until a STOP that was issued on the server has returned; its time-out is the bound."""
        task = self._stopping.pop(key, None)
        if task is not None:
            await asyncio.wait({task})

    async def close(self) -> None:
        for task in self._stopping.values():
            task.cancel()
        sessions, self._open = list(self._open.values()), {}
        try:
            await asyncio.gather(*(session.close() for session in sessions), return_exceptions=True)
        finally:  # after a cancellation some closes never began, and those sessions would keep their locks
            for session in sessions:
                session.abort()


async def _is_not(_key: InstanceKey) -> bool:
    return False


async def _no_objection(_key: InstanceKey) -> str:
    return ""


async def _keep_waiting(_step: Step, _seconds: float) -> None:
    return


async def _nothing() -> None:
    return


def _not_forced() -> InstanceKey | None:
    return None


def _nobody_held(_old: InstanceKey, _new: InstanceKey) -> AbstractAsyncContextManager[None]:
    return nullcontext()


async def _no_store(master: InstanceKey, _record: DurabilityRecord) -> None:
    raise AssertionError(f"there is no store for the record of {master}")


async def _no_account(_replica: ActingSession) -> ReplicationAccount | None:
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    """One recovery's world. ``clock`` gives UTC texts for the journal."""

    recovery_uid: str
    mandate: Mandate
    sessions: Sessions
    login: Login
    journal: Journal
    utc_now: Callable[[], str]
    depose: Callable[[InstanceKey, InstanceKey], Awaitable[None]]
    """Store that ``failed`` is deposed and ``promoted`` is the cluster's master: (failed, promoted)."""
    hand_over: Callable[[InstanceKey, InstanceKey], Awaitable[None]]
    """The same after a takeover, whose old master is not deposed but becomes a replica."""
    before: dict[InstanceKey, Instance] = field(default_factory=dict)
    """Servers as they were before the recovery touched them: what an abort restores."""
    timing: Timing = Timing()
    fence: Callable[[InstanceKey, InstanceKey], Awaitable[str]] | None = None
    """Runs FenceProcesses for (failed, candidate); gives why they failed, "" if they did not."""
    hook_facts: str = ""
    """The facts for the hooks of this recovery, for a later term; "" if it is to run none."""
    is_master: Callable[[InstanceKey], Awaitable[bool]] = _is_not
    """Whether the store has this server as the cluster's master by now."""
    why_not_reopen: Callable[[InstanceKey], Awaitable[str]] = _no_objection
    """Runs the write gate on new polls, for a rollback or a resumed step. Returns its refusal, or ""."""
    store_durability: Callable[[InstanceKey, DurabilityRecord], Awaitable[None]] = _no_store
    copy_by_hook: Callable[[Step], Awaitable[str]] | None = None
    """Runs RebuildProcesses; gives why they failed, "" if they did not."""
    replication_account: Callable[[ActingSession], Awaitable[ReplicationAccount | None]] = _no_account
    """Gives the account by which that replica reads from its source."""
    hold_clients: Callable[[InstanceKey, InstanceKey], AbstractAsyncContextManager[None]] = _nobody_held
    """As ``Clients.held``, for (old master, new one)."""
    reconsider: Callable[[Step, float], Awaitable[None]] = _keep_waiting
    """Gets the seconds that a step has waited for an applier. Raises NoProgressError to end the wait."""
    forced: Callable[[], InstanceKey | None] = _not_forced
    """Not None once an operator forces the failover while it runs: the designated replica, or NO_KEY."""
    during_switch: Callable[[], Awaitable[None]] = _nothing
    """Runs the steps that share their stage with SWITCH, while no server is writable."""
    channels: dict[InstanceKey, ChannelTemplate] = field(default_factory=dict)
    """By server: the channel that it is to get, or that it had before its promotion."""
    detach_lost: bool = False
    names: dict[InstanceKey, InstanceKey] = field(default_factory=dict)
    """Other names that replicas may use for a server, and that server."""
    same: dict[tuple[InstanceKey, InstanceKey], asyncio.Task[bool | None]] = field(default_factory=dict)
    """Pairs of endpoints that were compared in this recovery; see ``source_names``."""
    ahead: ReadAhead = field(default_factory=ReadAhead)
    waits: Waits = field(default_factory=Waits)
    record: RecoveryRecord = field(default_factory=RecoveryRecord)
    decided: dict[int, str] = field(default_factory=dict)
    """What steps found out before they changed something, by their numbers. See ``decide``."""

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
            term=self.mandate.term,
            step_no=number,
            kind=kind,
            instance=key,
            phase=phase,
            detail=detail,
            at=self.utc_now(),
        )

    async def decide(self, step: Step, text: str) -> None:
        """Journal what ``step`` needs to know if it is repeated after it has changed the server."""
        await self.journal.write([self.entry(DECIDED_KIND, text, step.number, step.instance)])
        self.decided[step.number] = text

    async def remember(self, before: Instance, step: Step) -> None:
        """Durably, before ``step`` changes a server that the plan did not expect to find alive."""
        if before.key not in self.before:
            await self.journal.write(
                [self.entry(BEFORE_KIND, state_to_json([before]), step.number, before.key)]
            )
            self.before[before.key] = before

    async def remember_channel(self, step: Step, key: InstanceKey, template: ChannelTemplate) -> None:
        detail = json.dumps({"name": template.name, "options": template.options})
        await self.journal.write([self.entry(CHANNEL_KIND, detail, step.number, key)])
        self.channels[key] = template
        self.sessions.name_channel(key, template.name)
