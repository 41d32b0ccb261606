"""Reconnects a replica for which commits wait, and removes what keeps it out of its master."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress

from services.changes.environment import Environment
from services.changes.failover.witness_receiver import reconnect, watch
from services.changes.journal.recovery_record import remark
from services.changes.stale_dump_threads import find_dump_threads
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.ahead_of_log import is_ahead
from services.changes.steps.client_sessions import kill_threads
from services.changes.steps.connection_room import are_commits_stuck, leave_reserved_connection, make_room
from services.changes.steps.host_cache import flush_hosts
from services.changes.steps.receiver_traffic import OBSERVE_SECONDS, is_silent
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    parse_set,
)
from services.changes.steps.source_names import source_of
from services.model.channel import HOST_BLOCKED, LOGIN_ERRNOS, TOO_MANY_CONNECTIONS, is_transient_error
from services.model.instance import Instance, ThreadState
from services.model.quoted_statements import without_passwords
from services.model.topology.merging import has_lossless_settings
from services.mysql.channels.replica_status import NO_STATUS, Receiver, ReplicaStatus
from services.mysql.errors import MySQLError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_CONNECT_SECONDS = 1.0
_ATTEMPTS = 4
_STOPS = (
    "SHOW {} STATUS WHERE Variable_name IN "
    "('Com_replica_stop', 'Com_slave_stop', 'Com_stop_slave', 'Com_stop_all_slaves')"
)


@implements(StepKind.RECONNECT_RECEIVER)
async def reconnect_receiver(step: Step, env: Environment) -> None:
    """Restart an IO thread that waits for its next attempt, or receives nothing."""
    master, replica = await env.sessions.on(step.source), await env.sessions.on(step.instance)
    if env.sessions.is_new_spare(step.source):
        await leave_reserved_connection(step, env, master)
    stops = await _count_foreign_stops(replica)
    if why := await _why_leave_alone(step, env, master, replica):
        remark(f"not restarted: {why}")
        return
    channel = NO_STATUS

    async def may_start() -> bool:
        # Room is made only for a replica that has just been refused, because clients take what it does not.
        if channel.io_errno == TOO_MANY_CONNECTIONS:
            await make_room(step, env, master)
        elif master.dialect.mariadb:
            await _kill_old_dump_threads(step, env, master)
        # MySQL takes seconds to stop a thread that is connecting, so a person's STOP can overlap with ours.
        return await _count_foreign_stops(replica) == stops

    for _ in range(_ATTEMPTS):
        async with env.cluster.restarting_receiver(replica) as net_timeout:
            await reconnect(replica, net_timeout, step=str(step.number), may_start=may_start)
        await watch(replica, _CONNECT_SECONDS, was_restarted=True)
        channel = await channel_of(replica) or NO_STATUS
        state, errno = channel.receiver, channel.io_errno
        if state in (Receiver.RUNNING, Receiver.PREPARING):
            env.state.reconnected.add(step.instance)
            return
        if state is Receiver.STOPPED and await _count_foreign_stops(replica) != stops:
            raise StepFailedError(step, "another session has stopped its replication, so it stays stopped")
        if errno == HOST_BLOCKED:
            await flush_hosts(step, env, master)
        elif errno != TOO_MANY_CONNECTIONS:
            break
    if channel.io_errno in LOGIN_ERRNOS:
        await env.cluster.record_failed_reconnect(step.instance)
    why = without_passwords(channel.io_error or "its attempt has not been answered yet")
    raise StepFailedError(step, f"it cannot connect to {step.source}: {why}")


async def _why_leave_alone(
    step: Step, env: Environment, master: FencedSession, replica: FencedSession
) -> str:
    """Observe the IO thread, and return why it needs no restart, or "". Raise if a restart would do harm."""
    first = await channel_of(replica) or NO_STATUS
    if why := await _why_working(first, master, replica):
        return why
    if any(process.is_stopping_replication for process in await replica.processes()):
        return "another session is stopping its replication"
    channel, executed = await channel_and_executed(replica)
    if channel is None or source_of(channel, env) != step.source or channel.is_receiver_stopped:
        return "it was stopped or moved"
    if channel.is_receiving and not first.is_receiving:
        return "it has connected"
    if not is_transient_error(channel.io_errno):
        raise StepFailedError(step, f"it is refused: {without_passwords(channel.io_error)}")
    if not channel.uses_gtid:
        if channel.received.log_file and await is_ahead(channel, master):
            raise StepFailedError(step, "it is ahead of the master's binary log, as after RESET MASTER")
    elif (
        replica.dialect.mariadb
        and not channel.is_applying
        and parse_set(replica, channel.retrieved) - executed
    ):
        raise StepFailedError(step, "its SQL thread is stopped, so a restart would discard its relay log")
    return ""


async def _why_working(channel: ReplicaStatus, master: FencedSession, replica: FencedSession) -> str:
    if channel.is_receiving:
        if not await is_silent(replica):
            return "it is receiving"
        return "" if await are_commits_stuck(master) else "no commit waits"
    is_logging_in = not (channel.is_receiver_stopped or channel.io_errno) and await _has_slow_login(master)
    return "the master may still be checking its login" if is_logging_in else ""


async def _has_slow_login(master: FencedSession) -> bool:
    """Return whether a login outlasts the observation, as one does while the master looks up a host name.

    A restart would keep it from ever finishing, and would count towards ``max_connect_errors``.
    """

    async def logins() -> set[int]:
        return {process.id for process in await master.processes() if process.is_logging_in}

    if not (pending := await logins()):
        return False
    await asyncio.sleep(OBSERVE_SECONDS)
    return bool(pending & await logins())


async def _count_foreign_stops(replica: FencedSession) -> int:
    """Return a number that grows whenever another session begins a STOP REPLICA."""
    results = await replica.read_all(_STOPS.format("GLOBAL"), _STOPS.format("SESSION"))
    total, own = (sum(int(row["Value"]) for row in rows) for rows in results)
    return total - own


async def _kill_old_dump_threads(step: Step, env: Environment, master: FencedSession) -> None:
    """MariaDB sends a replica nothing until its old dump thread has exited, which otherwise waits for TCP.

    Meanwhile it admits no connection. That lasts forever if the old thread has nothing left to send.
    """
    source = env.state.before[step.source]
    if not has_lossless_settings(source):  # losing its last client might turn semi-sync off
        return
    peers = [peer for peer in env.state.before.values() if peer.master_key == step.source]
    gone = [peer for peer in peers if await _is_disconnected(peer, env.state.before[step.instance], env)]
    others = _addresses(peer for peer in peers if peer not in gone)
    waited = source.commit_wait.seconds if source.commit_wait is not None else 0
    own = _addresses(gone) - _addresses(peer for peer in peers if peer.key != step.instance)
    # A newer thread may be that of another replica, which has connected since the fault.
    old = [
        process
        for process in await master.processes()
        if process.seconds > waited + OBSERVE_SECONDS or process.origin.strip("[]") in own
    ]
    await kill_threads(
        master, find_dump_threads(old, gone, _addresses(gone) - others, others), str(step.number)
    )


async def _is_disconnected(peer: Instance, stopped: Instance, env: Environment) -> bool:
    """A peer at the address of ``stopped`` is read again, as an outdated poll would spare both threads."""
    if peer.key == stopped.key or peer.receiver_state is ThreadState.OTHER:
        return True
    if peer.is_last_check_valid and _addresses([peer]) & _addresses([stopped]):
        with suppress(MySQLError):
            channel = await channel_of(await env.sessions.on(peer.key))
            return channel is not None and channel.receiver in (Receiver.STOPPED, Receiver.CONNECTING)
    return False


def _addresses(replicas: Iterable[Instance]) -> set[str]:
    return {name for replica in replicas for name in (replica.key.hostname, replica.ip_address) if name}
