"""What a recovery needs from the world around it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Protocol

from services.changes.journal.recovery_record import RecoveryRecord
from services.changes.journal.saved_state import BEFORE_KIND, state_to_json
from services.changes.read_ahead import ReadAhead
from services.changes.sessions import Sessions
from services.changes.steps.replication_account import ChannelTemplate, ReplicationAccount
from services.changes.wait_reports import Waits
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import DurabilityRecord
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.mysql.connection import Login
from services.mysql.session import ActingSession, Mandate
from services.planning.plan import Step
from services.planning.timing import Timing

__all__ = ["CHANNEL_KIND", "DECIDED_KIND", "Environment", "Journal"]

DECIDED_KIND = "decided"
"""Kind of the journal entries that ``Environment.decide`` writes."""
CHANNEL_KIND = "channel"
"""Kind of the journal entries that ``Environment.remember_channel`` writes."""


class Journal(Protocol):
    """Where intents and outcomes go before and after each step."""

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        """Durable when it returns; all or nothing. Raises if it could not be written."""
        ...

    async def note(self, message: str) -> None:
        """One line in the audit of this recovery, for operators. Never fails and never waits long."""
        ...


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
    timing: Timing = field(default_factory=Timing)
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
