"""Finds out whether an interrupted recovery had already promoted its candidate."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from services.changes.environment import Environment
from services.changes.step_errors import RecoveryInterruptedError
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.mysql.errors import ConnectError, LostError
from services.planning.plan import Step, point_of_no_return
from services.planning.step_kinds import StepKind

__all__ = ["promoted_candidate"]

_RESUME_PATIENCE_SECONDS = 5.0


async def promoted_candidate(
    env: Environment,
    failed: InstanceKey,
    entries: Sequence[JournalEntry],
    steps: Sequence[Step],
    is_forced: Callable[[], bool],
) -> InstanceKey | None:
    if opening := [entry for entry in entries if entry.kind == StepKind.OPEN.value]:
        later = (step for step in steps if step.number > opening[-1].step_no)
        has_followers = any(step.kind is StepKind.REPOINT for step in later)
        return await _writable_candidate(env, failed, opening[-1], is_forced, has_followers=has_followers)
    if not any(entry.kind == StepKind.DEPOSE.value for entry in entries):
        return None
    candidate = point_of_no_return(steps).source
    return candidate if await env.cluster.is_master(candidate) else None


async def _writable_candidate(
    env: Environment,
    failed: InstanceKey,
    opening: JournalEntry,
    is_forced: Callable[[], bool],
    *,
    has_followers: bool,
) -> InstanceKey | None:
    """Return the candidate if it was made writable, or None. Retry for a while if it is unreachable.

    A candidate whose host is lost counts as promoted. It is then replaced and fenced like any other master,
    but only once its new replicas confirm that they cannot reach it either.
    """
    key = opening.instance
    if opening.phase is JournalPhase.DONE:
        return key
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _RESUME_PATIENCE_SECONDS
    while True:
        try:
            # Opening a session kills the previous leader's, so its pending statements cannot take effect.
            session = await env.sessions.on(key)
            is_read_only = await session.is_read_only()
        except (ConnectError, LostError) as error:
            is_host_lost = error.outcome is CheckOutcome.UNREACHABLE
            if loop.time() > deadline and is_host_lost and has_followers and not is_forced():
                await env.journal.note(f"{key} may be writable, so it counts as the master: {error}")
                return key
            if loop.time() > deadline or is_forced():
                await _handle_unreachable(env, failed, key, error, is_forced=is_forced())
                return None
            await asyncio.sleep(0.1)
        else:
            return None if is_read_only else key


async def _handle_unreachable(
    env: Environment,
    failed: InstanceKey,
    key: InstanceKey,
    error: ConnectError | LostError,
    *,
    is_forced: bool,
) -> None:
    """Handle a candidate that became unreachable while it was being made writable.

    If it refuses connections, it accepts no writes and has no replicas yet, so it counts as dead. If it is
    hung, it may come back writable, so raise RecoveryInterruptedError unless the failover is forced.
    """
    if error.outcome is CheckOutcome.REFUSED:
        await env.journal.note(f"{key} was about to be made writable, but now refuses connections: {error}")
        return
    text = f"{key} became unreachable during its promotion, and may already be writable: {error}"
    if is_forced:
        await env.journal.note(
            f"{text}; the failover is forced: set it read-only before clients can reach it"
        )
        return
    text += (
        "; no server is promoted until it is reachable or stopped; if its host is down, run "
        f"`orchestray -c force-master-failover -i {failed} --accept-loss`"
    )
    await env.journal.note(text)
    raise RecoveryInterruptedError(text)
