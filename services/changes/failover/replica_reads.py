"""Reads the server state that a recovery needs to choose a candidate and to verify its result."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.steps.source_names import with_known_source_name
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError
from services.planning.failover.followers import blocked_commits_warning, planned_semi_sync
from services.planning.frozen_cluster import FrozenCluster, is_stop_deferred
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_CLIENTS = r"SHOW GLOBAL STATUS LIKE 'Rpl\_semi\_sync\_%\_clients'"
_CLIENTS_SECONDS = 2.0
_RESTART_SECONDS = 8.0
_RESTART_PAUSE_SECONDS = 0.2


async def reread_replicas(
    env: Environment, frozen: FrozenCluster, unstopped: Mapping[InstanceKey, str]
) -> FrozenCluster:
    """Return ``frozen`` with its reachable replicas read again. Replicas that fail count as unreachable."""
    stopped = [replica for replica in frozen.reachable if replica.key not in unstopped]
    reads = await asyncio.gather(*(read_replica(env, replica) for replica in stopped), return_exceptions=True)
    reachable, why = [], dict(unstopped)
    for replica, read in zip(stopped, reads, strict=True):
        if not isinstance(read, Instance):
            why[replica.key] = f"it could not be read after its IO thread was stopped: {read}"
        elif read.receiver_state is ThreadState.RUNNING and not is_stop_deferred(read):
            why[replica.key] = "its IO thread was restarted by another program or an operator"
        else:
            reachable.append(read)
    gone = tuple(replica for replica in frozen.reachable if replica.key in why)
    for replica in gone:
        await env.journal.note(f"{replica.key} is excluded from the failover: {why[replica.key]}")
    departures = tuple(  # an absent replica counts as released only while it is unreachable
        replace(departure, is_released=False) if env.sessions.has_reached(departure.key) else departure
        for departure in frozen.failed.departures
    )
    return replace(
        frozen,
        failed=replace(frozen.failed, departures=departures) if departures else frozen.failed,
        reachable=tuple(reachable),
        unreachable=(*frozen.unreachable, *gone),
        why={**frozen.why, **why},
    )


async def with_progress(env: Environment, frozen: FrozenCluster) -> FrozenCluster:
    """Return ``frozen`` with the replicas' current executed state. Retrieved sets stay as at the freeze."""
    reads = await asyncio.gather(
        *(read_replica(env, replica) for replica in frozen.reachable), return_exceptions=True
    )
    reachable = tuple(
        replace(
            replica,
            executed_gtid_set=read.executed_gtid_set,
            gtid_binlog_state=read.gtid_binlog_state,
            gtid_slave_pos=read.gtid_slave_pos,
            exec_coordinates=read.exec_coordinates,
            applier_state=read.applier_state,
            last_sql_errno=read.last_sql_errno,
        )
        if isinstance(read, Instance)
        else replica
        for replica, read in zip(frozen.reachable, reads, strict=True)
    )
    return replace(frozen, reachable=reachable)


async def externally_moved_replicas(env: Environment, steps: Sequence[Step]) -> list[InstanceKey]:
    """Return the replicas that were detached, or moved to another replica, since the failover stopped."""
    keys = sorted(
        {step.instance for step in steps if step.kind is StepKind.REPOINT} & env.state.before.keys()
    )
    reads = await asyncio.gather(
        *(read_replica(env, env.state.before[key]) for key in keys), return_exceptions=True
    )

    def is_moved(read: Instance) -> bool:
        planned = {step.source for step in steps if step.instance == read.key}
        return read.master_key == NO_KEY or read.master_key in env.state.before.keys() - planned

    return [read.key for read in reads if isinstance(read, Instance) and is_moved(read)]


async def read_replica(env: Environment, replica: Instance) -> Instance:
    read = env.state.ahead.take_stopped(replica.key)
    if read is None:
        session = await env.sessions.on(replica.key)
        read = await session.read_replica(replica, timeout=env.timing.statement)
    env.sessions.expect_as_read(read)
    # ReplicationLagQuery is not run again here, and a stopped channel reports no lag.
    lags = [lag for lag in (replica.replication_lag_seconds, read.replication_lag_seconds) if lag]
    return with_known_source_name(replace(read, replication_lag_seconds=max(lags, default=None)), env)


async def why_commits_hang(
    env: Environment, master: InstanceKey, steps: Sequence[Step], *, at_most: int | None = None
) -> str:
    """Return why the new master's commits hang, or "" if it has enough semi-sync clients or reports no count.

    ``at_most`` caps the number of clients, because the server may still count a dead co-master's connection.
    """
    semi_sync = planned_semi_sync(steps)
    if at_most is not None and (warning := blocked_commits_warning(master, semi_sync, at_most)):
        return warning
    warning, deadline = blocked_commits_warning(master, semi_sync, 0), time.monotonic() + _CLIENTS_SECONDS
    while warning and time.monotonic() < deadline:
        try:
            rows = await (await env.sessions.on(master)).read(_CLIENTS)
        except MySQLError:
            rows = []
        if not rows:
            return ""
        if warning := blocked_commits_warning(master, semi_sync, sum(int(row["Value"]) for row in rows)):
            await asyncio.sleep(env.timing.poll * 10)
    return warning


async def wait_semi_sync_resumed(env: Environment, server: Instance) -> bool:
    """Wait briefly for a restarting replica to resume semi-sync, and return whether it did.

    This uses a plain connection, because a FencedSession would kill the one that fences a deposed master.
    """
    query = f"SHOW GLOBAL STATUS LIKE '{server.semi_sync_replica_names.replica_status}'"
    deadline = time.monotonic() + _RESTART_SECONDS
    while time.monotonic() < deadline and env.lease.remaining_seconds() > 0:
        with suppress(MySQLError):
            connection = await Connection.open(server.key, env.login, timeout=env.timing.reconnect)
            try:
                (rows,) = await connection.query(query, timeout=env.timing.statement)
            finally:
                await connection.close()
            if any(row["Value"] == "ON" for row in rows):
                return True
        await asyncio.sleep(_RESTART_PAUSE_SECONDS)
    return False
