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
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.failover.witness_receiver import watch
from services.changes.journal.recovery_record import remark
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.ahead_of_log import reconnect_if_ahead
from services.changes.steps.channel_changes import resume_gtid, use_position
from services.changes.steps.connection_room import are_commits_stuck, leave_reserved_connection
from services.changes.steps.pointing import wait_receiving
from services.changes.steps.receiver_traffic import is_silent
from services.changes.steps.reconnects import expecting_reconnect
from services.changes.steps.relay_logs import channel_of
from services.model.advice import Command
from services.model.commit_wait import WaitCause
from services.model.coordinates import BinlogCoordinates
from services.model.keys import NO_KEY
from services.mysql.channels.replica_status import NO_STATUS
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

_APPLY_SECONDS = 2.0
_DUMP_START_SECONDS = 1.5
"""A MySQL replica looks connected while the master is still ending its previous dump thread."""


@implements(StepKind.RELEASE_WRITES)
async def release_writes(step: Step, env: Environment) -> None:
    """Release the master's waiting commits. ``step.source`` is a replica that has begun to acknowledge."""
    on_replica = replace(step, instance=step.source, source=step.instance, threads=Threads.BOTH)
    if step.number in env.state.decided:  # interrupted while it replicated by position
        await resume_gtid(on_replica, env)
    master = await env.sessions.on(step.instance)
    if await master.is_read_only() or not await are_commits_stuck(master):
        return
    if step.source != NO_KEY and await reconnect_if_ahead(on_replica, env):
        return
    if master.dialect.mariadb and await _can_reconnect(on_replica, env):
        await _check_applier(on_replica, env, await env.sessions.on(step.source))
        await env.decide(step, "by position")
        try:
            await use_position(on_replica, env)
            await _wait_reconnected(on_replica, env)
        finally:
            await resume_gtid(on_replica, env)
        await _wait_reconnected(on_replica, env)
    elif not master.dialect.mariadb or await _await_unlocked_log(step, env, master):
        if not await leave_reserved_connection(step, env, master):  # the statement waits for a replica too
            raise StepFailedError(step, "it is full, and max_connections cannot be raised any further")
        what = "QUERY CACHE" if master.dialect.mariadb else "OPTIMIZER_COSTS"
        await master.act(f"FLUSH {what}", step=str(step.number))


async def _await_unlocked_log(step: Step, env: Environment, master: FencedSession) -> bool:
    """Return whether commits still wait once none holds MariaDB's log. Raise if one keeps holding it.

    A statement that queued for the log would survive a KILL, and keep the leader's locks from every command.
    """
    deadline = time.monotonic() + _DUMP_START_SECONDS
    while await are_commits_stuck(master):
        if all(process.commit_wait is not WaitCause.SERVER for process in await master.processes()):
            return True
        if time.monotonic() > deadline:
            off, on = (Command(f"{verb}-semi-sync-master", master.key) for verb in ("disable", "enable"))
            raise StepFailedError(
                step,
                "commits still wait, they lock its binary log, and no replica has released them by position; "
                f"to confirm them without an acknowledgement, run {off}, and then {on}",
            )
    return False


@implements(StepKind.RELEASE_IF_SILENT)
async def release_if_silent(step: Step, env: Environment) -> None:
    """Release the commits of ``step.source`` if the replica is connected but gets nothing to acknowledge."""
    if step.number not in env.state.decided:
        if not await are_commits_stuck(await env.sessions.on(step.source)):
            return
        replica = await env.sessions.on(step.instance)
        await watch(replica, _DUMP_START_SECONDS, was_restarted=False)
        if not await is_silent(replica):
            return
    on_master = replace(step, instance=step.source, source=step.instance)
    await release_writes(on_master, replace(env, is_managed=True))  # like the policy, it may make room


@implements(StepKind.ACKNOWLEDGE_RECEIVED)
async def acknowledge_received(step: Step, env: Environment) -> None:
    """Release waiting commits through the replica alone. ``step.source`` is its master."""
    step, replica = replace(step, threads=Threads.BOTH), await env.sessions.on(step.instance)
    if step.number in env.state.decided:  # it was interrupted, perhaps with its threads stopped
        await resume_gtid(step, env)
        return
    if (await channel_of(replica) or NO_STATUS).gtid_mode == "Current_Pos":
        remark("waiting commits are not released, because it uses MASTER_USE_GTID=current_pos")
        return
    await _check_applier(step, env, replica)
    await env.decide(step, "by position")
    try:
        await use_position(step, env)
    except StatementError as error:  # as with GTID_ONLY; a retry would only interrupt it again
        remark(f"waiting commits are not released: {error.reason}")
        return
    try:
        await _wait_reconnected(step, env)
        await asyncio.sleep(_DUMP_START_SECONDS)
    finally:
        await _check_applier(step, env, replica)  # if this fails, the step is planned again
        await resume_gtid(step, env)
    await _wait_reconnected(step, env)


async def _wait_reconnected(step: Step, env: Environment) -> None:
    async with expecting_reconnect(step, env):
        await wait_receiving(step, env, await env.sessions.on(step.instance))


async def _check_applier(step: Step, env: Environment, replica: FencedSession) -> None:
    """Fail if the relay log is not applied promptly. Commits would wait while the IO thread is stopped."""
    deadline, received = time.monotonic() + _APPLY_SECONDS, None
    while time.monotonic() < deadline and (channel := await channel_of(replica)) is not None:
        received = received or _position(channel.received)
        if _position(channel.applied) >= received:
            return
        await asyncio.sleep(10 * env.timing.poll)
    raise StepFailedError(step, f"it has not applied its relay log within {_APPLY_SECONDS:g} s")


def _position(place: BinlogCoordinates) -> tuple[int, int]:
    return place.file_number or 0, place.log_pos


async def _can_reconnect(step: Step, env: Environment) -> bool:
    """Return whether the replica can reconnect by position, for which it must first apply its relay log."""
    if step.instance == NO_KEY:
        return False
    replica = await env.sessions.on(step.instance)
    channel = await channel_of(replica)
    if channel is None or replica.several_sources or channel.gtid_mode != "Slave_Pos":
        return False
    return channel.is_applying and not channel.delay_seconds
