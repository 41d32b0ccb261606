"""Makes room in a master that waiting commits have filled, and restores its limits afterwards.

A client that gives up leaves its commit behind, with its connection and its thread. The full master then
refuses the replicas that could release those commits. No statement here can wait for a commit.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping

from services.changes.environment import Environment
from services.changes.journal.recovery_record import remark
from services.changes.steps.actions import implements
from services.changes.steps.client_sessions import WAITING_COMMITS
from services.model.raised_limits import MAX_INCREASE, next_max_connections, with_value
from services.mysql.protocol.column_values import named_values
from services.mysql.protocol.reserved_connection import CONNECTION_USE, count_free_connections
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_STUCK_SECONDS = 0.2
_POLL_SECONDS = 0.05
_COUNTERS = (WAITING_COMMITS, r"SHOW GLOBAL STATUS LIKE 'Rpl\_semi\_sync\_%\_yes\_tx'")
_LIMITS = (
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN "
    "('max_connections', 'thread_pool_max_threads', 'thread_pool_stall_limit', 'thread_pool_oversubscribe')"
)
_STALL_MILLISECONDS = 10
"""A pool whose threads all wait adds one per ``thread_pool_stall_limit``. This is the lowest value."""
_OVERSUBSCRIBE = 1000
"""Waiting commits count as active threads. With more of those than ``thread_pool_oversubscribe``, a group
serves one request per stall limit, too few for a crowd that keeps reconnecting. Any version allows 1000."""


async def commit_counters(master: FencedSession) -> tuple[int, int]:
    """Return the number of sessions waiting for an acknowledgement, and of acknowledged commits."""
    waiting, acknowledged = (
        sum(int(row["Value"]) for row in rows) for rows in await master.read_all(*_COUNTERS)
    )
    return waiting, acknowledged


async def are_commits_stuck(master: FencedSession) -> bool:
    """Return whether commits wait, and none is acknowledged for a moment."""
    deadline, first = time.monotonic() + _STUCK_SECONDS, None
    while True:
        waiting, acknowledged = await commit_counters(master)
        first = acknowledged if first is None else first
        if acknowledged != first or not waiting:
            return False
        if time.monotonic() > deadline:
            return True
        await asyncio.sleep(_POLL_SECONDS)


async def make_room(step: Step, env: Environment, master: FencedSession) -> bool:
    """Raise ``max_connections`` for a replica, which must connect at once. Return False at the bound."""
    return await _add_connections(step, env, master, is_contested=True)


async def leave_reserved_connection(step: Step, env: Environment, master: FencedSession) -> bool:
    """Add one connection if this session may hold the reserved one. Return False at the bound.

    The session can then wait or be kept without locking out the probes, a DBA or the next leader.
    """
    return await _add_connections(step, env, master, is_contested=False)


async def _add_connections(
    step: Step, env: Environment, master: FencedSession, *, is_contested: bool
) -> bool:
    async with env.state.limits_lock:
        free = count_free_connections(await master.read_all(CONNECTION_USE))
        if free >= int(is_contested) or not await are_commits_stuck(master):
            return True
        values, name = await _read_limits(master), "max_connections"
        limit = (await env.cluster.raised_limits(master.key)).get(name)
        wanted = next_max_connections(limit, values[name], is_contested=is_contested)
        if wanted <= values[name]:
            remark(f"{name} of {master.key} has already been raised by {MAX_INCREASE}")
            return False
        await _change_limits(step, env, master, values, {name: wanted})
        return True


@implements(StepKind.WIDEN_THREAD_POOL)
async def widen_thread_pool(step: Step, env: Environment) -> None:
    """Let a pool start a thread for each connection, and without delay, if commits wait in it."""
    master = await env.sessions.on_busy_server(env.state.before[step.instance])
    # A full pool is slow to serve even this session, so one round trip must do.
    waiting, variables = await master.read_all(WAITING_COMMITS, _LIMITS, timeout=env.timing.statement)
    values = {name: int(value) for name, value in named_values(variables).items()}
    if not any(int(row["Value"]) for row in waiting):
        remark("no commit waits for a replica")
        return
    threads, limits = 2 * (values["max_connections"] + MAX_INCREASE), {}
    if values["thread_pool_max_threads"] < threads // 2:
        limits["thread_pool_max_threads"] = threads
    if values["thread_pool_stall_limit"] > _STALL_MILLISECONDS:
        limits["thread_pool_stall_limit"] = _STALL_MILLISECONDS
    if values["thread_pool_oversubscribe"] < _OVERSUBSCRIBE:
        limits["thread_pool_oversubscribe"] = _OVERSUBSCRIBE
    if limits:
        await _change_limits(step, env, master, values, limits)


async def _read_limits(master: FencedSession) -> dict[str, int]:
    return {name: int(value) for name, value in named_values(await master.read(_LIMITS)).items()}


async def _change_limits(
    step: Step, env: Environment, master: FencedSession, values: Mapping[str, int], wanted: Mapping[str, int]
) -> None:
    """Store the original values first, so that any leader can restore them."""
    limits = await env.cluster.raised_limits(master.key)
    limits |= {name: with_value(limits.get(name), values[name], value) for name, value in wanted.items()}
    await env.cluster.store_raised_limits(master.key, limits)
    await _set(step, master, wanted)
    env.state.side_effects.append(
        f"set {_describe(values, wanted)} on {master.key}, which waiting commits have filled"
    )


@implements(StepKind.RESTORE_LIMITS)
async def restore_limits(step: Step, env: Environment) -> None:
    """Restore the raised limits once the connections fit, because the server would lock out everyone else."""
    # An ordinary session would kill the one that fences or rewinds a deposed master.
    session = await env.sessions.independent(step.instance, purpose="limits")
    try:
        await _restore_limits(step, env, session)
    finally:
        await session.close()


async def _restore_limits(step: Step, env: Environment, session: FencedSession) -> None:
    limits = await env.cluster.raised_limits(step.instance)
    values = await _read_limits(session)
    wanted = {
        name: limit.original
        for name, limit in limits.items()
        if name in values and limit.explains(values[name]) and values[name] != limit.original
    }
    if wanted:
        free = count_free_connections(await session.read_all(CONNECTION_USE))
        reduction = values["max_connections"] - wanted.get("max_connections", values["max_connections"])
        if free < reduction or await are_commits_stuck(session):
            remark("its connections do not fit yet")
            return
        await _set(step, session, wanted)
        env.state.side_effects.append(f"restored {_describe(values, wanted)} on {step.instance}")
    await env.cluster.store_raised_limits(step.instance, {})


async def _set(step: Step, session: FencedSession, values: Mapping[str, int]) -> None:
    assignments = ", ".join(f"GLOBAL {name} = {value:d}" for name, value in values.items())
    await session.act(f"SET {assignments}", step=str(step.number))


def _describe(before: Mapping[str, int], after: Mapping[str, int]) -> str:
    return " and ".join(f"{name} from {before[name]} to {value}" for name, value in after.items())
