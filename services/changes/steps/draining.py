"""Waits until a replica has applied given transactions (failover rule 1)."""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.journal.recovery_record import remark
from services.changes.step_errors import NoProgressError, StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.applier_progress import Progress
from services.changes.steps.appliers import start_without_delay
from services.changes.steps.by_position import wait_relay_log_executed
from services.changes.steps.public_key import retry_with_public_key
from services.changes.steps.relay_logs import channel_of, executed_on, parse_set
from services.model.channel import OFFLINE_ERRNOS
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions


@implements(StepKind.DRAIN)
async def drain(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if step.options_as(ApplierOptions).starts_applier:
        await start_without_delay(step, env, session)
    if step.by_position:
        await wait_relay_log_executed(step, env, session)
    elif step.gtid_set:
        await wait_executed(step, env, session)


async def wait_executed(step: Step, env: Environment, session: FencedSession) -> None:
    """Wait until the server has executed ``step.gtid_set``. Fail if its applier stops making progress."""
    started, began, backoff = False, time.monotonic(), env.timing.polling()
    missing: int | None = None
    progress = Progress(session, env.timing.no_progress)
    wanted = parse_set(session, step.gtid_set)
    while True:
        executed = await executed_on(session)
        missing = (wanted - executed).count if missing is None else missing
        if executed >= wanted:
            env.sessions.expected.has_executed(step.instance, executed)
            remark(
                f"{missing} transactions were executed" if missing else "its relay log was already applied"
            )
            return
        channel = await channel_of(session)
        if channel is None:
            raise StepFailedError(step, "it no longer has a replication channel")
        is_fetching = step.kind is StepKind.FETCH_MISSING
        if is_fetching and await retry_with_public_key(step, env, session, channel):
            continue
        has_failed = channel.is_receiver_stopped and channel.io_errno
        if is_fetching and (has_failed or channel.io_errno in OFFLINE_ERRNOS):
            raise StepFailedError(step, f"it cannot read from {step.source}: {channel.io_error!r}")
        if channel.sql_errno:
            raise NoProgressError(step, f"its SQL thread stopped with {channel.sql_error!r}")
        if not channel.is_applying and not started:
            await env.sessions.stopped(step.instance)  # a START waits for a STOP
            await session.act(session.dialect.start_applier, step=str(step.number))
            started = True
        if not is_fetching and time.monotonic() - began > env.timing.drain_within:
            late = f"it has not applied its relay log after {env.timing.drain_within:g} s"
            setting = " (FailMasterPromotionIfSQLThreadNotUpToDate)" if step.kind is StepKind.DRAIN else ""
            raise NoProgressError(step, late + setting)
        applied = f"{executed} {channel.relay}"
        if await progress.has_ended(f"{applied} {channel.received}"):
            patience = f"for {env.timing.no_progress:g} s"
            if is_fetching and not channel.is_receiving:
                raise StepFailedError(step, f"it could not connect to {step.source} {patience}")
            raise NoProgressError(step, f"its SQL thread made no progress {patience}")
        if progress.blocked_seconds:
            await env.supervisor.unblock(step, session, progress.blocked_seconds)
        await env.supervisor.reconsider(step, time.monotonic() - began)
        await asyncio.sleep(backoff.next())
