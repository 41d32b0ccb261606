"""Points a replica to another source, without losing transactions that only its relay log has."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Mapping
from dataclasses import replace

from services.execution.appliers import pin_relay_log, stop_both_threads
from services.execution.by_position import point_to_place
from services.execution.draining import wait_executed
from services.execution.environment import Environment
from services.execution.errors import StepFailedError
from services.execution.recovery_record import remark
from services.execution.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    keep_applier_running,
    keep_nothing_unexecuted,
    purged_on,
    read_text,
    replicates_by_gtid,
    retrieved_by,
)
from services.execution.source_names import source_host
from services.mysql.connection import Row
from services.mysql.literals import quoted_host
from services.mysql.session import ActingSession
from services.planning.plan import DISCARD_SURPLUS, Step, StepKind

__all__ = ["STEADY_SECONDS", "point_and_start", "wait_receiving"]

STEADY_SECONDS = 0.1
"""A source that refuses a connected replica does so within this time."""


async def point_and_start(
    step: Step, env: Environment, session: ActingSession, options: Mapping[str, str] | None = None
) -> None:
    """To ``step.source``. A channel that has auto-position keeps its applier running, and its relay log.

    ``options`` as for ``Dialect.change_source_to``.
    """
    name = await source_host(step, env)
    try:
        host = quoted_host(name)
    except ValueError as error:
        raise StepFailedError(step, str(error)) from None
    await env.sessions.stopped(step.instance)
    channel, executed = await channel_and_executed(session)
    if channel is None:
        raise StepFailedError(step, "it has no replication channel any more")
    dialect = session.dialect
    statements = [dialect.start_receiver if step.threads == "receiver" else dialect.start_replica]
    if step.place:
        await point_to_place(step, env, session, name, channel)
    else:
        by_gtid = replicates_by_gtid(session, channel)
        if step.argument == DISCARD_SURPLUS:
            await _stop_before_surplus(step, env, session, channel)
        elif dialect.mariadb:
            await _stop_mariadb(step, env, session, channel)
        else:
            if not by_gtid:
                await stop_both_threads(step, env, session)
            elif channel["Replica_IO_Running"] != "No":
                await session.act(dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
            if step.kind is StepKind.REPOINT:
                await keep_nothing_unexecuted(step, env, session, channel, executed)
        change = dialect.change_source_to(host, step.source.port, auto_position=not by_gtid, options=options)
        statements.insert(0, change)
    await session.act(*statements, step=str(step.number), timeout=env.timing.statement)


async def _stop_before_surplus(step: Step, env: Environment, session: ActingSession, channel: Row) -> None:
    """With both threads stopped, the CHANGE discards the relay log. The surplus may have been applied since
    the plan was made."""
    await stop_both_threads(step, env, session)
    source, executed = await env.sessions.on(step.source), await executed_on(session)
    surplus = read_text(session, step.gtid_set) - await executed_on(source)
    if surplus & executed:
        raise StepFailedError(
            step, f"it has executed {surplus & executed}, which {step.source} lacks: rebuild it"
        )
    await keep_nothing_unexecuted(
        step, env, session, await channel_of(session) or channel, executed | surplus
    )
    remark(f"discarded {surplus} from its relay log: never acknowledged to a client")


async def _stop_mariadb(step: Step, env: Environment, session: ActingSession, channel: Row) -> None:
    """The CHANGE discards the relay log, so the replica first applies what the new source has purged."""
    if channel["Replica_IO_Running"] != "No":
        if step.threads != "receiver":
            await keep_applier_running(step, session)
        await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
    now, executed = await channel_and_executed(session)
    channel = now or channel
    backlog = read_text(session, retrieved_by(channel)) - executed
    if backlog and channel["Replica_SQL_Running"] == "Yes" and not int(channel["SQL_Delay"]):
        needed = backlog & await purged_on(await env.sessions.on(step.source))
        if needed:
            await wait_executed(replace(step, gtid_set=str(needed)), env, session)
            executed = await executed_on(session)
    try:
        await keep_nothing_unexecuted(step, env, session, channel, executed)
    except StepFailedError:
        if step.kind is StepKind.REPOINT:
            await pin_relay_log(step, env)
        raise
    await stop_both_threads(step, env, session)


async def wait_receiving(step: Step, env: Environment, session: ActingSession) -> None:
    """Until the source has begun to send: it may refuse a replica that is connected already.

    MySQL shows the name of the source's binary log from then on. MariaDB shows an earlier one before.
    """
    deadline, pause, since = time.monotonic() + env.timing.connect_replica, env.timing.poll, math.inf
    steady = STEADY_SECONDS if session.dialect.mariadb else 0.0
    while True:
        channel, now = await channel_of(session), time.monotonic()
        if channel is None:
            raise StepFailedError(step, "it has no replication channel any more")
        state, why = channel["Replica_IO_Running"], channel["Last_IO_Error"]
        since = min(since, now) if state == "Yes" and channel["Source_Log_File"] else math.inf
        if now - since >= steady:
            return
        if (state == "No" and int(channel["Last_IO_Errno"])) or now > deadline:
            raise StepFailedError(step, f"it does not receive from {step.source}: {why or 'no reason given'}")
        await asyncio.sleep(pause)
        pause = min(pause * 1.5, env.timing.poll * 10)
