"""Points a replica to another source, without losing transactions that only its relay log has."""

from __future__ import annotations

import asyncio
import math
import time
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.journal.recovery_record import remark
from services.changes.step_errors import NoProgressError, StepFailedError
from services.changes.steps.appliers import pin_relay_log, stop_both_threads
from services.changes.steps.by_position import stop_for_position
from services.changes.steps.channel_settings import (
    ChannelState,
    at_position,
    change_source,
    read_channel,
    start_statements,
)
from services.changes.steps.channel_tls import retry_with_own_paths
from services.changes.steps.draining import wait_executed
from services.changes.steps.gap_check import check_past_gap, unlogged_on_source
from services.changes.steps.public_key import public_key_options, report_key_request, retry_with_public_key
from services.changes.steps.reconnects import retry_at_full_source
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    check_relay_log_safe,
    executed_on,
    keep_applier_running,
    parse_set,
    purged_on,
)
from services.changes.steps.source_names import source_endpoint
from services.model.advice import Command
from services.model.channel import OFFLINE_ERRNOS, is_transient_error
from services.model.coordinates import BinlogCoordinates
from services.model.transactions import TransactionSet
from services.mysql.channels.replica_status import Receiver, ReplicaStatus
from services.mysql.errors import ConnectError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import RepointOptions

_STEADY_SECONDS = 0.1
"""A source that rejects a replica after the login does so within this time."""


async def point_and_start(
    step: Step, env: Environment, session: FencedSession, known: ChannelState | None = None
) -> None:
    """Point the replica to ``step.source`` and start it. Auto-positioning keeps the applier and relay log."""
    source = await source_endpoint(step, env)
    await env.sessions.stopped(step.instance)
    known, dialect = known or await read_channel(session), session.dialect
    channel = known.status
    if channel is None:
        raise StepFailedError(step, "it no longer has a replication channel")
    start = start_statements(session, receiver=step.starts_receiver, applier=step.starts_applier)
    by_gtid = channel.uses_gtid
    position = {} if by_gtid else dialect.by_gtid
    if step.place:
        if channel.source == source:  # a second CHANGE would apply transactions twice
            await session.act(*start, step=str(step.number))
            return
        await stop_for_position(step, env, session, channel)
        place = BinlogCoordinates.parse(step.place)
        position = at_position(place.log_file, place.log_pos)
    elif isinstance(step.options, RepointOptions) and step.options.discards_surplus:
        await _stop_before_surplus(step, env, session, channel)
    elif dialect.mariadb:
        await _stop_mariadb(step, env, session, channel, known.executed)
    else:
        if not by_gtid:
            await stop_both_threads(step, env, session)
        elif not channel.is_receiver_stopped:
            await session.act(dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
        if step.kind is StepKind.REPOINT:
            await check_relay_log_safe(step, env.sessions, session, channel, known.executed)
    # An IO thread that stays stopped cannot show whether its login needs the key.
    key = {} if step.starts_receiver else public_key_options(session, known.connection_options)
    await change_source(step, session, source, position | key, known=known, then=start)
    if key:
        await report_key_request(step, env, session)


async def _stop_before_surplus(
    step: Step, env: Environment, session: FencedSession, channel: ReplicaStatus
) -> None:
    """Stop both threads, so that the CHANGE discards the unacknowledged transactions in the relay log."""
    await stop_both_threads(step, env, session)
    await check_past_gap(step, env, session)
    source, executed = await env.sessions.on(step.source), await executed_on(session)
    surplus = parse_set(session, step.gtid_set) - await executed_on(source)
    if surplus & executed:  # they were applied after the plan was made
        raise StepFailedError(
            step,
            f"it has executed {surplus & executed}, which {step.source} lacks: replace its data with "
            f"{Command('rebuild', step.instance, '--confirm')}",
        )
    await check_relay_log_safe(
        step, env.sessions, session, await channel_of(session) or channel, executed | surplus
    )
    remark(f"discarded {surplus} from its relay log: never acknowledged to a client")


async def _stop_mariadb(
    step: Step, env: Environment, session: FencedSession, channel: ReplicaStatus, executed: TransactionSet
) -> None:
    """Stop a MariaDB replica. The CHANGE drops its relay log, so first apply what would be lost."""
    if not channel.is_receiver_stopped:
        if step.starts_applier:
            await keep_applier_running(step, session)
        await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
        now, executed = await channel_and_executed(session)
        channel = now or channel
    backlog = parse_set(session, channel.retrieved) - executed
    if backlog and channel.is_applying and not channel.delay_seconds:
        await _apply_unavailable(step, env, session, backlog)
        executed = await executed_on(session)
    try:
        await check_relay_log_safe(step, env.sessions, session, channel, executed)
        await check_past_gap(step, env, session)
    except StepFailedError:
        if step.kind is StepKind.REPOINT:
            await pin_relay_log(step, env)
        raise
    await stop_both_threads(step, env, session)


async def _apply_unavailable(
    step: Step, env: Environment, session: FencedSession, backlog: TransactionSet
) -> None:
    """Apply the part of the backlog that the new source cannot send, or all of it if it has died."""
    try:
        purged = await purged_on(await env.sessions.on(step.source))
        needed = backlog & (purged | await unlogged_on_source(step, env, session))
    except ConnectError:
        if step.kind is not StepKind.REPOINT:
            raise
        # The wait is limited, because it delays the failover of the dead source.
        limited = replace(env, timing=replace(env.timing, drain_within=env.timing.no_progress))
        try:
            await wait_executed(replace(step, gtid_set=str(backlog)), limited, session)
        except NoProgressError:
            why = f"it has not applied its relay log, which is kept because {step.source} is unreachable"
            raise StepFailedError(step, why) from None
        return
    if needed:
        await wait_executed(replace(step, gtid_set=str(needed)), env, session)


async def wait_receiving(step: Step, env: Environment, session: FencedSession) -> None:
    """Wait until the source starts sending events, because it can still reject a replica after the login.

    MySQL with GTID shows Source_Log_File only from that moment. MariaDB and non-GTID channels show it sooner.
    """
    deadline, backoff, since = time.monotonic() + env.timing.connect_replica, env.timing.polling(), math.inf
    while True:
        channel, now = await channel_of(session), time.monotonic()
        if channel is None:
            raise StepFailedError(step, "it no longer has a replication channel")
        state, why = channel.receiver, channel.io_error
        since = min(since, now) if state is Receiver.RUNNING and channel.received.log_file else math.inf
        is_shown_early = session.dialect.mariadb or not channel.uses_gtid
        if now - since >= (_STEADY_SECONDS if is_shown_early else 0.0):
            return
        if await retry_with_public_key(step, env, session, channel) or await retry_with_own_paths(
            step, env, session, channel
        ):
            deadline = time.monotonic() + env.timing.connect_replica
            continue
        is_locked_out = channel.io_errno in OFFLINE_ERRNOS
        if is_locked_out and step.kind is StepKind.REPOINT:  # it has no other source, and keeps retrying
            remark(f"it connects once offline_mode is OFF on {step.source}")
            return
        if _is_left_to_policy(step, env, channel, is_late=now > deadline):
            remark(f"it has not connected to {step.source} yet, and is retried while commits wait: {why}")
            return
        if (state is Receiver.STOPPED and channel.io_errno) or is_locked_out or now > deadline:
            raise StepFailedError(step, f"it cannot replicate from {step.source}: {why or 'no error given'}")
        await retry_at_full_source(step, env, session, channel)
        await asyncio.sleep(backoff.next())


def _is_left_to_policy(step: Step, env: Environment, channel: ReplicaStatus, *, is_late: bool) -> bool:
    """Return whether a failover can end although a brief fault keeps this replica from the successor."""
    errno = channel.io_errno
    is_retrying = channel.receiver is Receiver.CONNECTING and is_transient_error(errno)
    return env.is_managed and step.kind is StepKind.REPOINT and is_retrying and (is_late or bool(errno))
