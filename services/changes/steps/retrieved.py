"""Applies a replica's relay log before a change that would discard it.

If the applier cannot apply it, because of an error or a delay, the relay log may be discarded only if the
source still has all of its transactions.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import NoProgressError, StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.by_position import wait_relay_log_executed
from services.changes.steps.draining import wait_executed
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    keep_applier_running,
    logged_gtids,
    parse_set,
    purged_on,
)
from services.changes.steps.source_names import source_of
from services.model.coordinates import INNODB_BINLOG_SUFFIX
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import MySQLError
from services.mysql.literals import quoted_file
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import RelayLogOptions


@implements(StepKind.EXECUTE_RETRIEVED)
async def apply_relay_log(step: Step, env: Environment) -> None:
    """Stop the IO thread and wait until the relay log is applied. On failure, restart the IO thread."""
    session = await env.sessions.on(step.instance)
    await env.sessions.stopped(step.instance)
    channel = await channel_of(session)
    if channel is None:
        return
    number = str(step.number)
    if not channel.is_receiver_stopped:
        await keep_applier_running(step, session)
        await session.act(session.dialect.stop_receiver, step=number, timeout=env.timing.stop)
    try:
        await _wait_applied(step, env, session)
    except (StepFailedError, MySQLError) as error:
        reason = error.reason
        if not _must_apply_all(step) and isinstance(error, NoProgressError):
            lost = await why_relay_log_needed(env, session)
            if not lost:
                return
            reason = f"{reason}; its relay log cannot be discarded, because {lost}"
        if not channel.is_receiver_stopped:
            with contextlib.suppress(MySQLError):
                await session.act(session.dialect.start_receiver, step=number, timeout=env.timing.stop)
        raise StepFailedError(step, reason) from None


async def _wait_applied(step: Step, env: Environment, session: FencedSession) -> None:
    channel, executed = await channel_and_executed(session)
    if channel is None:
        return
    if not channel.uses_gtid:
        await wait_relay_log_executed(step, env, session)
        return
    retrieved = parse_set(session, channel.retrieved)
    if retrieved <= executed:
        return
    if channel.delay_seconds and not _must_apply_all(step):
        raise NoProgressError(step, f"it is delayed by {channel.delay_seconds} s")
    if not _must_apply_all(step):  # do not wait for a replica that lags far behind
        env = replace(env, timing=replace(env.timing, drain_within=env.timing.no_progress))
    await wait_executed(replace(step, gtid_set=str(retrieved)), env, session)


def _must_apply_all(step: Step) -> bool:
    """Return whether the step must apply the whole relay log. Not every step kind has this option."""
    return isinstance(step.options, RelayLogOptions) and step.options.applies_all


async def why_relay_log_needed(env: Environment, session: FencedSession) -> str:
    """Return why discarding the relay log would lose data, or "" if it is applied or can be fetched again."""
    channel, executed = await channel_and_executed(session)
    if channel is None:
        return ""
    by_gtid = channel.uses_gtid
    left = parse_set(session, channel.retrieved) - executed
    if not left and (by_gtid or not channel.is_applier_behind):
        return ""
    source = source_of(channel, env)
    source = InstanceKey(source.hostname.lstrip("/"), source.port)
    try:
        source_session = await env.sessions.on(source)
        if lacking := left - await logged_gtids(source_session):
            return f"{source} does not have {lacking}"
        purged = await _purged_backlog(source_session, channel, executed, by_gtid=by_gtid)
    except MySQLError as error:
        return f"its source could not be checked for those transactions: {error}"
    return f"{source} has purged {purged}" if purged else ""


async def _purged_backlog(
    source: FencedSession, channel: ReplicaStatus, executed: TransactionSet, *, by_gtid: bool
) -> str:
    """Name the transactions or the binary log that the replica would ask for and the source has purged."""
    file = channel.applied.log_file
    if by_gtid and not source.dialect.mariadb:
        return str(await purged_on(source) - executed)
    if by_gtid and not channel.received.log_file.endswith(INNODB_BINLOG_SUFFIX):
        return await _first_purged_file(source, file or channel.received.log_file, str(executed))
    logs = {str(row["Log_name"]) for row in await source.read("SHOW BINARY LOGS")}
    return "" if file in logs else file


async def _first_purged_file(mariadb: FencedSession, file: str, position: str) -> str:
    """Search back from ``file`` for the replica's position. SHOW BINARY LOGS hangs while commits wait."""
    base, _, digits = file.rpartition(".")
    history = MariadbGtidSet.parse(str(await executed_on(mariadb)))
    applied: TransactionSet = MariadbGtidSet.reached(position, history)
    for number in range(int(digits or 0), 0, -1):
        name = f"{base}.{number:0{len(digits)}d}"
        (row,) = await mariadb.read(f"SELECT BINLOG_GTID_POS({quoted_file(name)}, 4) AS start")
        if row["start"] is None:
            return name
        if applied >= parse_set(mariadb, row["start"]):
            break
    return ""
