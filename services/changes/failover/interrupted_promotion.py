"""Finds out whether an interrupted recovery had already promoted its candidate."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from services.changes.environment import Environment
from services.changes.step_errors import RecoveryInterruptedError
from services.model.advice import Command
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.mysql.errors import ConnectError, LostError
from services.planning.plan import Step, point_of_no_return
from services.planning.step_kinds import StepKind

_RESUME_PATIENCE_SECONDS = 5.0


async def promoted_candidate(
    env: Environment,
    failed: InstanceKey,
    entries: Sequence[JournalEntry],
    steps: Sequence[Step],
    is_forced: Callable[[], bool],
) -> InstanceKey | None:
    if opening := [entry for entry in entries if entry.kind == StepKind.MAKE_WRITABLE.value]:
        is_replaceable = _is_replaceable(steps, opening[-1].step_no)
        return await _writable_candidate(env, failed, opening[-1], is_forced, is_replaceable=is_replaceable)
    if not any(entry.kind == StepKind.DEPOSE.value for entry in entries):
        return None
    candidate = point_of_no_return(steps).source
    return candidate if await env.cluster.is_master(candidate) else None


def _is_replaceable(steps: Sequence[Step], opening: int) -> bool:
    """Return whether a replica is to follow the candidate. In a lossless cluster it must have all its data.

    The next failover cannot check that reliably, because the candidate's last poll may be old.
    """
    followers = [step for step in steps if step.kind is StepKind.REPOINT and step.number > opening]
    is_lossless = any(
        step.kind is StepKind.RECORD_DURABILITY
        or (step.semi_sync is not None and step.semi_sync.timeout_ms >= LOSSLESS_TIMEOUT_MS)
        for step in steps
    )
    candidate_has = [step.gtid_set for step in steps if step.kind is StepKind.RECHECK_OLD_MASTER][-1:]
    return any(not is_lossless or step.gtid_set in candidate_has for step in followers)


async def _writable_candidate(
    env: Environment,
    failed: InstanceKey,
    opening: JournalEntry,
    is_forced: Callable[[], bool],
    *,
    is_replaceable: bool,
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
            if loop.time() > deadline and is_host_lost and is_replaceable and not is_forced():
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
        await env.cluster.depose_candidate(key)
        await env.journal.note(f"{text}; the failover is forced, so it will be set read-only if it returns")
        return
    text += (
        "; no server is promoted until it is reachable or stopped; if its host is down, run "
        f"{Command('force-master-failover', failed, '--accept-loss')}"
    )
    await env.journal.note(text)
    raise RecoveryInterruptedError(text)
