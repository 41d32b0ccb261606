"""Deals with the clients whose locks block the SQL threads that a failover waits for."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.steps.blocked_replicas import Blockers, find_blockers, name_holders, proved_blockers
from services.model.advice import Prose
from services.model.keys import InstanceKey
from services.mysql.errors import MySQLError, StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Refusal, Step

_BLOCKED_SECONDS = 2.0
_RETRY_SECONDS = 1.0
_NO_SUCH_THREAD = 1094


class BlockedAppliers:
    """The lock waits of one failover."""

    def __init__(self, env: Environment) -> None:
        self._env = env
        self._sessions: dict[InstanceKey, FencedSession] = {}
        self._seen_at: dict[int, float] = {}
        self._tried_at: dict[int, float] = {}
        self._killed: dict[int, set[int]] = {}
        self._unblocked: set[int] = set()
        self._spared: dict[InstanceKey, Blockers] = {}

    def is_due(self, step: Step, session: FencedSession, seconds: float) -> bool:
        """Note that the step has been blocked for ``seconds``, and return whether to act on that now."""
        now = time.monotonic()
        self._sessions[step.instance], self._seen_at[step.number] = session, now
        # This must come well before the step gives up.
        if seconds < min(_BLOCKED_SECONDS, self._env.timing.no_progress / 4):
            return False
        if step.number in self._tried_at and now - self._tried_at[step.number] < _RETRY_SECONDS:
            return False
        self._tried_at[step.number] = now
        return True

    def may_end(self, step: Step) -> bool:
        """Return whether a KILL has ended the step's lock wait, or is yet to be tried."""
        is_blocked = (
            step.number in self._seen_at and time.monotonic() - self._seen_at[step.number] < _RETRY_SECONDS
        )
        return step.number in self._unblocked or (is_blocked and step.number not in self._tried_at)

    async def kill_holders(self, step: Step, session: FencedSession, seconds: float) -> None:
        """Kill the clients that are proved to block the SQL thread. Raises MySQLError if the server fails."""
        killed, label, holders = self._killed.setdefault(step.number, set()), str(step.number), []
        with suppress(StatementError):  # without the evidence, the refusal names the suspects
            holders = await proved_blockers(session, seconds, step=label)
            self._spared[step.instance] = Blockers() if holders else await find_blockers(session)
        for holder in (holder for holder in holders if holder.id not in killed):
            killed.add(holder.id)
            what = f"{name_holders([holder])} on {step.instance}, which blocked its SQL thread"
            try:
                await session.act(f"KILL {holder.id}", step=label)
            except StatementError as error:
                if error.errno != _NO_SUCH_THREAD:
                    await self._env.journal.note(f"could not kill {what}: {error.text}")
            else:
                self._unblocked.add(step.number)
                self._env.state.side_effects.append(f"killed {what}")
                await self._env.journal.note(f"killed {what}")

    def lock_warning(self, successor: InstanceKey) -> str:
        """Return a warning for a successor that never applied its relay log, if a client's lock was why."""
        blockers = self._spared.get(successor, Blockers())
        fix = f"run {blockers.kills} there" if blockers.kills else "release it"
        return (
            blockers.text
            and f"the lock that blocked the SQL thread of {successor} can block writes too: {fix}"
        )

    async def explain(self, refusal: Refusal, stalled: Iterable[InstanceKey]) -> Refusal:
        """Name the sessions that block these replicas, and make their KILL the first remedy."""
        keys = sorted(stalled)
        found = zip(keys, await asyncio.gather(*map(self._blockers_on, keys)), strict=True)
        blocked = {key: blockers for key, blockers in found if blockers.text}
        if not blocked:
            return refusal
        reasons = (f"on {key}, {blockers.text}" for key, blockers in blocked.items())
        cause = replace(refusal.cause, text="; ".join((refusal.reason, *reasons)))
        kills = "; ".join(
            f"on {key}, run {blockers.kills}" for key, blockers in blocked.items() if blockers.kills
        )
        first = f"{kills or 'release the lock'}, and the failover is retried"
        return replace(
            refusal, cause=cause, way=Prose(first, "; otherwise " if refusal.way else "", refusal.way)
        )

    async def _blockers_on(self, key: InstanceKey) -> Blockers:
        # The session of a step that has waited works even while a STOP of the IO thread is pending.
        session = self._env.sessions.get_if_ready(key) or self._sessions.get(key)
        with suppress(MySQLError):
            if session is not None and not session.closed:
                return await find_blockers(session)
        return Blockers()
