"""Releases commits that were already waiting when a replica began to acknowledge.

A replica does not acknowledge events that it received earlier, but each acknowledgement covers all preceding
events. Writing a no-op statement to the binary log therefore releases the commits.

On MariaDB, a second waiting commit holds the binary log lock, so nothing can be written. Instead, the replica
briefly reconnects by file and position, and the master treats that position as acknowledged. That also works
for a master of either flavour that only its replicas can reach.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.steps.actions import implements
from services.changes.steps.channel_changes import resume_gtid, use_gtid, use_position
from services.changes.steps.pointing import wait_receiving
from services.changes.steps.relay_logs import channel_of
from services.model.keys import NO_KEY
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

__all__ = ["commit_counters"]

_STUCK_SECONDS = 0.2
_DUMP_START_SECONDS = 1.5
"""A MySQL replica looks connected while the master is still ending its previous dump thread."""
_COUNTERS = (
    r"SHOW GLOBAL STATUS LIKE 'Rpl\_semi\_sync\_%\_wait\_sessions'",
    r"SHOW GLOBAL STATUS LIKE 'Rpl\_semi\_sync\_%\_yes\_tx'",
)


@implements(StepKind.RELEASE_WRITES)
async def release_writes(step: Step, env: Environment) -> None:
    """Release the master's waiting commits. ``step.source`` is a replica that has begun to acknowledge."""
    master = await env.sessions.on(step.instance)
    on_replica = replace(step, instance=step.source, source=step.instance, threads=Threads.BOTH)
    if step.number in env.state.decided:  # interrupted while it replicated by position
        await use_gtid(on_replica, env)
    if await master.is_read_only() or not await _is_stuck(env, master):
        return
    if master.dialect.mariadb and await _can_reconnect(on_replica, env):
        await env.decide(step, "by position")
        await _reconnect_by_position(on_replica, env, use_gtid)
    else:
        what = "QUERY CACHE" if master.dialect.mariadb else "OPTIMIZER_COSTS"
        await master.act(f"FLUSH {what}", step=str(step.number))


@implements(StepKind.ACKNOWLEDGE_RECEIVED)
async def acknowledge_received(step: Step, env: Environment) -> None:
    """Release waiting commits through the replica alone. ``step.source`` is its unreachable master."""
    on_replica = replace(step, threads=Threads.BOTH)
    if step.number in env.state.decided:  # interrupted while it replicated by position
        await resume_gtid(on_replica, env)
    elif await _can_reconnect(on_replica, env):
        await env.decide(step, "by position")
        await _reconnect_by_position(on_replica, env, resume_gtid, _DUMP_START_SECONDS)


async def _reconnect_by_position(
    step: Step,
    env: Environment,
    restore_gtid: Callable[[Step, Environment], Awaitable[None]],
    seconds: float = 0.0,
) -> None:
    try:
        await use_position(step, env)
        await wait_receiving(step, env, await env.sessions.on(step.instance))
        await asyncio.sleep(seconds)
    finally:
        await restore_gtid(step, env)
    await wait_receiving(step, env, await env.sessions.on(step.instance))


async def commit_counters(master: FencedSession) -> tuple[int, int]:
    """Return the number of sessions waiting for an acknowledgement, and of acknowledged commits."""
    waiting, acknowledged = (
        sum(int(row["Value"]) for row in rows) for rows in await master.read_all(*_COUNTERS)
    )
    return waiting, acknowledged


async def _is_stuck(env: Environment, master: FencedSession) -> bool:
    deadline, first = time.monotonic() + _STUCK_SECONDS, None
    while True:
        waiting, acknowledged = await commit_counters(master)
        first = acknowledged if first is None else first
        if acknowledged != first or not waiting:
            return False
        if time.monotonic() > deadline:
            return True
        await asyncio.sleep(10 * env.timing.poll)


async def _can_reconnect(step: Step, env: Environment) -> bool:
    """Return whether the replica can reconnect by position, for which it must first apply its relay log."""
    if step.instance == NO_KEY:
        return False
    replica = await env.sessions.on(step.instance)
    channel = await channel_of(replica)
    if channel is None or replica.several_sources:
        return False
    by_gtid = (
        channel["Using_Gtid"] == "Slave_Pos" if replica.dialect.mariadb else int(channel["Auto_Position"])
    )
    return bool(by_gtid) and channel["Replica_SQL_Running"] == "Yes" and not int(channel["SQL_Delay"])
