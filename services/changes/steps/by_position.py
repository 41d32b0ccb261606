"""Helpers for replicas that use file and position instead of GTID.

A relay log counts as applied (failover rule 1) once its last complete transaction is executed. A
transaction that the master sent only in part is never executed, but it was never acknowledged either.
"""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.step_errors import NoProgressError, StepFailedError
from services.changes.steps.applier_progress import Progress
from services.changes.steps.appliers import stop_both_threads
from services.changes.steps.relay_logs import (
    channel_of,
    search_relay_log,
)
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.connection import Row
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_options import RepointOptions

_SETTLE_SECONDS = 0.5
"""The applier's position is final after this long without a change. The server updates it every 0.3 s."""


async def wait_relay_log_executed(step: Step, env: Environment, session: FencedSession) -> None:
    """Wait until every complete transaction in the relay log is applied. Fail if the applier stalls."""
    started, progress_at, last, backoff = False, time.monotonic(), "", env.timing.polling()
    progress = Progress(session, env.timing.no_progress)
    began = time.monotonic()
    while True:
        channel = await channel_of(session)
        if channel is None:
            raise StepFailedError(step, "it no longer has a replication channel")
        if channel.sql_errno:
            raise NoProgressError(step, f"its SQL thread stopped with {channel.sql_error!r}")
        if not channel.is_applying and not started:
            await session.act(session.dialect.start_applier, step=str(step.number))
            started = True
        if not channel.is_applier_behind:
            return
        now = time.monotonic()
        applied = f"{channel.applied} {channel.relay}"
        if applied != last:
            last, progress_at = applied, now
        elif now - progress_at > _SETTLE_SECONDS and not await _has_unapplied(session, channel):
            return
        if await progress.has_ended(applied):
            raise NoProgressError(step, f"its SQL thread made no progress for {env.timing.no_progress:g} s")
        if progress.blocked_seconds:
            await env.supervisor.unblock(step, session, progress.blocked_seconds)
        await env.supervisor.reconsider(step, time.monotonic() - began)
        await asyncio.sleep(backoff.next())


async def check_binlog_end(step: Step, session: FencedSession) -> None:
    rows = await session.read(session.dialect.binary_log_status)
    ends = f"{rows[0]['File']}:{rows[0]['Position']}" if rows else "an unknown position"
    if ends != step.place:
        raise StepFailedError(
            step, f"its binary log ends at {ends}, not at {step.place}: another client is writing to it"
        )


async def stop_for_position(
    step: Step, env: Environment, session: FencedSession, channel: ReplicaStatus
) -> None:
    """Stop replication for a move to ``step.place``, and check that the executed position is as planned."""
    if not channel.is_receiver_stopped:
        await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
        channel = await channel_of(session) or channel
    expected = step.options_as(RepointOptions).expected_position
    if expected and (channel.is_applier_behind or str(channel.applied) != expected):
        raise StepFailedError(
            step, f"it is at {channel.applied}, but its new position is only valid from {expected}"
        )
    if channel.is_applier_behind:
        # The next transaction would wait forever for the incomplete one. With both threads stopped, the
        # CHANGE discards the relay log.
        await stop_both_threads(step, env, session)


async def _has_unapplied(session: FencedSession, channel: ReplicaStatus) -> bool:
    """Return whether the relay log holds a complete, unapplied transaction. Return True if unknown."""
    ends = await search_relay_log(session, channel, _ends_transaction)
    return ends is None or bool(ends)


def _ends_transaction(event: Row) -> bool:
    kind, info = str(event["Event_type"]), str(event["Info"])
    if kind == "Query":  # COMMIT ends a transaction, and so does a standalone statement
        return not info.upper().startswith(("BEGIN", "SAVEPOINT"))
    return kind in ("Xid", "XA_prepare", "Transaction_payload")
