"""Moves a healthy replica to another source by GTID, without losing the transactions that it has retrieved.

MySQL keeps the relay log if only the IO thread is stopped. MariaDB discards it, and a MariaDB source rejects
a replica that is ahead of it, so the new source must first catch up with the replica. If the move fails, the
replica returns to its previous source, and the threads that were running are restarted.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.appliers import check_applier_not_blocked
from services.changes.steps.channel_settings import (
    ChannelState,
    change_source,
    check_settings,
    read_channel,
    start_statements,
)
from services.changes.steps.moving_by_position import reconnect_source
from services.changes.steps.pointing import point_and_start, wait_receiving
from services.changes.steps.promotion_actions import set_semi_sync_replica
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    check_relay_log_safe,
    executed_on,
    parse_set,
    start_would_discard,
)
from services.changes.steps.retrieved import why_relay_log_needed
from services.changes.steps.source_names import source_of
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import MySQLError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import MoveOptions


@implements(StepKind.MOVE)
async def move(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if step.semi_sync_replica:
        await set_semi_sync_replica(step, session)
    known = await read_channel(session)
    channel = known.status
    if channel is None:
        raise StepFailedError(step, "it is not a replica")
    is_there = source_of(channel, env) == step.source
    if is_there and channel.is_receiving and not step.options_as(MoveOptions).reconnects:
        return
    if is_there and not channel.uses_gtid:
        await reconnect_source(step, env, session)
        return
    if session.dialect.mariadb:
        await check_applier_not_blocked(step, session)
    try:
        await _stop_receiver(step, env, session, applies=channel.is_applying)
        await point_and_start(step, env, session)
        if step.starts_receiver:
            await wait_receiving(step, env, session)
        await check_settings(step, session, known)
    except (StepFailedError, MySQLError) as error:
        await _restore_origin(step, env, _Origin.of(step, channel), known, error)
        raise


async def _stop_receiver(step: Step, env: Environment, session: FencedSession, *, applies: bool) -> None:
    """Stop the IO thread. If the CHANGE will discard the relay log, check that the source can resend it."""
    if session.dialect.mariadb or not applies:
        # Check before the STOP too: on MariaDB, any START discards the relay log once both threads stop.
        await check_source_caught_up(step, env, session)
    await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
    await check_source_caught_up(step, env, session)


@dataclass(frozen=True, slots=True)
class _Origin:
    """A replica's source before the move, and which of its threads were running."""

    source: InstanceKey
    receives: bool
    applies: bool

    @classmethod
    def of(cls, step: Step, channel: ReplicaStatus) -> _Origin:
        """Return the origin from the channel, or from the plan if an earlier leader changed the source."""
        source = channel.source
        origin = step.options_as(MoveOptions).origin
        if source == step.source and origin.hostname:
            return cls(origin, step.starts_receiver, step.starts_applier)
        return cls(source, not channel.is_receiver_stopped, channel.is_applying)


async def _restore_origin(
    step: Step, env: Environment, origin: _Origin, known: ChannelState, error: Exception
) -> None:
    """Restore the previous source and threads. If that fails too, raise StepFailedError with both errors."""
    number, timeout = str(step.number), env.timing.stop
    try:
        session = await env.sessions.on(step.instance)
        dialect, channel = session.dialect, await channel_of(session)
        if channel is None:
            return
        if channel.source != origin.source:
            stop = dialect.stop_replica if dialect.mariadb or not origin.applies else dialect.stop_receiver
            await session.act(stop, step=number, timeout=timeout)
            await change_source(step, session, origin.source, known=known)
        if (
            not origin.applies
            and await start_would_discard(session)
            and await why_relay_log_needed(env, session)
        ):
            return
        if start := start_statements(session, receiver=origin.receives, applier=origin.applies):
            await session.act(*start, step=number, timeout=timeout)
    except MySQLError as second:
        raise StepFailedError(
            step, f"{error}; and it could not resume replication from {origin.source}: {second}"
        ) from None


async def check_source_caught_up(step: Step, env: Environment, session: FencedSession) -> None:
    channel, executed = await channel_and_executed(session)
    if channel is None:
        raise StepFailedError(step, "it no longer has a replication channel")
    retrieved, applies = parse_set(session, channel.retrieved), channel.is_applying
    if session.dialect.mariadb:  # a MariaDB source also rejects a replica that is ahead of it
        variable = "gtid_current_pos" if channel.gtid_mode == "Current_Pos" else "gtid_slave_pos"
        (row,) = await session.read(f"SELECT @@global.{variable} AS place")
        await wait_until_source_has(step, env, retrieved | parse_set(session, row["place"]))
    elif not applies:
        await wait_until_source_has(step, env, retrieved - executed)
    if not applies:
        await check_relay_log_safe(step, env.sessions, session, channel, executed)


async def wait_until_source_has(step: Step, env: Environment, held: TransactionSet) -> None:
    """Wait until the new source has executed ``held``. Fail if it stops making progress."""
    source = await env.sessions.on(step.source)
    deadline = time.monotonic() + env.timing.prepare
    lacking, since, backoff = held, time.monotonic(), env.timing.polling()
    while True:
        theirs = await executed_on(source)
        now = held - theirs
        if isinstance(now, MariadbGtidSet) and isinstance(theirs, MariadbGtidSet):
            now = now.in_domains_of(theirs)  # the remaining domains belong to other sources
        if not now:
            return
        if now != lacking and time.monotonic() < deadline:
            lacking, since = now, time.monotonic()
        elif time.monotonic() - since > env.timing.no_progress:
            late = f"after {env.timing.no_progress:g} s"
            raise StepFailedError(step, f"{step.source} still lacks its transactions {late}: {lacking}")
        await env.supervisor.reconsider(step, time.monotonic() - since)
        await asyncio.sleep(backoff.next())
