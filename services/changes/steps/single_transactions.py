"""Skips a failed transaction, and fixes errant transactions.

With parallel workers, the first unexecuted transaction is not necessarily the one that failed, so the failure
is first reproduced with a single worker. The result is journalled before anything is skipped or reset, so
that a repeated step targets the same transaction instead of the next one.
"""

from __future__ import annotations

import asyncio
import re
import time
from itertools import islice

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    search_relay_log,
)
from services.changes.steps.replica_position import set_gtid_slave_pos
from services.changes.steps.retrieved import why_relay_log_needed
from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.connection import Row
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_text
from services.mysql.polling.worker_errors import STOPPED_BY_ANOTHER_WORKER
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

_GTID = re.compile(r"GTID_NEXT= *'([^']+)'|GTID ([0-9]+-[0-9]+-[0-9]+)")
_FAILS_WITHIN_SECONDS = 10.0
_POSITION_TAG = "at "
"""The journal prefix for the position of a transaction that has no GTID."""
_WORKERS_TAG = "workers "
"""The journal prefix for the original worker count, recorded while the applier runs with one worker."""
_BATCH = 32
"""Empty transactions per round trip. Each commit waits for the disk, and possibly for a replica."""


@implements(StepKind.SKIP_TRANSACTION)
async def skip_transaction(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if env.state.decided.get(step.number, _WORKERS_TAG).startswith(_WORKERS_TAG):
        failed = await _find_failed_transaction(step, env, session)
        if not failed:
            return
        await env.decide(step, failed)
    failed = env.state.decided[step.number]
    if failed.startswith(_POSITION_TAG):
        await _skip_by_position(step, session, failed)
    elif session.dialect.mariadb:
        await _skip_on_mariadb(step, env, session, failed)
    elif not await executed_on(session) >= GtidSet.parse(failed):
        await _commit_empty(step, session, [failed])
    await env.journal.note(f"{step.instance}: skipped transaction {failed}")


async def _find_failed_transaction(step: Step, env: Environment, session: FencedSession) -> str:
    """Return the failed transaction's GTID, or ``at file:position`` without GTID, or "" if none fails."""
    await _retry_with_one_worker(step, env, session)
    channel, executed = await channel_and_executed(session)
    if channel is None:
        raise StepFailedError(step, "it no longer has a replication channel")
    if not channel.sql_errno:
        return ""
    if not await _has_gtids(session, channel):
        return _position_label(channel)
    pending = await _next_transactions(session, channel, executed)
    if not pending:
        raise StepFailedError(step, "the failed transaction is not in its relay log")
    if session.dialect.mariadb and len({gtid.partition("-")[0] for gtid in pending}) > 1:
        raise StepFailedError(
            step, "the failed transaction is ambiguous: its source writes to several GTID domains"
        )
    return pending[0]


async def _has_gtids(session: FencedSession, channel: ReplicaStatus) -> bool:
    if session.dialect.mariadb:
        return channel.uses_gtid
    (row,) = await session.read("SELECT @@global.gtid_mode AS mode")
    return str(row["mode"]) == "ON"


def _position_label(channel: ReplicaStatus) -> str:
    return f"{_POSITION_TAG}{channel.applied}"


async def _retry_with_one_worker(step: Step, env: Environment, session: FencedSession) -> None:
    """Rerun MySQL's applier with one worker until it fails or times out. MariaDB stops at the right GTID."""
    if session.dialect.mariadb:
        return
    workers, number = session.dialect.workers, str(step.number)
    (row,) = await session.read(f"SELECT @@global.{workers} AS workers")
    count = int(env.state.decided.get(step.number, "").removeprefix(_WORKERS_TAG) or row["workers"])
    before = await channel_of(session)
    if before is None or count <= 1:
        return
    await env.decide(step, f"{_WORKERS_TAG}{count}")
    try:
        await session.act(f"SET GLOBAL {workers} = 1", session.dialect.start_applier, step=number)
        deadline = time.monotonic() + _FAILS_WITHIN_SECONDS
        while (channel := await channel_of(session)) and not _has_failed(channel):
            if time.monotonic() > deadline:
                break
            await asyncio.sleep(env.timing.poll * 10)
    finally:
        await session.act(f"SET GLOBAL {workers} = {count}", step=number)
    seen = before.sql_errno
    if channel and seen != STOPPED_BY_ANOTHER_WORKER and channel.sql_errno not in (0, seen):
        errors = f"{channel.sql_errno}, previously {seen}"
        raise StepFailedError(
            step, f"its SQL thread now fails with a different error ({errors}): {channel.sql_error}"
        )


def _has_failed(channel: ReplicaStatus) -> bool:
    """Return whether the applier has fully stopped with an error. The error can change as workers exit."""
    return not channel.is_applying and channel.sql_errno != 0


async def _next_transactions(
    session: FencedSession, channel: ReplicaStatus, executed: TransactionSet
) -> list[str]:
    """Return the next unexecuted GTIDs after the applier's position, from one page of relay log events."""

    def is_unexecuted(event: Row) -> bool:
        gtid = _gtid_of(event)
        return bool(gtid) and not executed >= _as_set(gtid, mariadb=session.dialect.mariadb)

    return [_gtid_of(event) for event in await search_relay_log(session, channel, is_unexecuted) or ()]


def _gtid_of(event: Row) -> str:
    match = _GTID.search(str(event["Info"]))
    return (match[1] or match[2]) if match else ""


def _as_set(gtid: str, *, mariadb: bool) -> TransactionSet:
    if not mariadb:
        return GtidSet.parse(gtid)
    domain_and_server, _, sequence = gtid.rpartition("-")
    return MariadbGtidSet.parse(f"{domain_and_server}-{sequence}..{sequence}")


async def _skip_by_position(step: Step, session: FencedSession, place: str) -> None:
    channel = await channel_of(session)
    if channel is not None and _position_label(channel) == place:
        await session.act(session.dialect.skip_transaction_statement, step=str(step.number))


async def _skip_on_mariadb(step: Step, env: Environment, session: FencedSession, gtid: str) -> None:
    """Advance gtid_slave_pos past the transaction. Later events are fetched from the source again."""
    (row,) = await session.read("SELECT @@global.gtid_slave_pos AS place")
    domain = gtid.partition("-")[0]
    position = {entry.partition("-")[0]: entry for entry in str(row["place"] or "").split(",") if entry}
    if int(position.get(domain, "0-0-0").rpartition("-")[2]) >= int(gtid.rpartition("-")[2]):
        return
    lost = await why_relay_log_needed(env, session)
    if lost:
        raise StepFailedError(step, f"skipping the transaction would discard its relay log, and {lost}")
    place = quoted_text(",".join({**position, domain: gtid}.values()))
    await session.act(session.dialect.stop_replica, step=str(step.number), timeout=env.timing.stop)
    await set_gtid_slave_pos(step, session, place)


async def _commit_empty(step: Step, session: FencedSession, gtids: list[str]) -> None:
    """Commit empty transactions under one guard, as nothing may run between them. Disconnect on failure."""
    batch = "; ".join(f"SET SESSION GTID_NEXT = {quoted_text(gtid)}; BEGIN; COMMIT" for gtid in gtids)
    try:
        await session.act(f"{batch}; SET SESSION GTID_NEXT = 'AUTOMATIC'", step=str(step.number), timeout=5.0)
    except MySQLError:
        await session.close()  # its GTID_NEXT would be used by the next statement
        raise


@implements(StepKind.INJECT_EMPTY)
async def inject_empty(step: Step, env: Environment) -> None:
    """Inject the empty transactions that the master still lacks, so that a repeated step does the rest."""
    session = await env.sessions.on(step.instance)
    missing = GtidSet.parse(step.gtid_set) - GtidSet.parse(str(await executed_on(session)))
    gtids = missing.iter_gtids()
    while batch := list(islice(gtids, _BATCH)):
        await _commit_empty(step, session, batch)
    left = GtidSet.parse(step.gtid_set) - GtidSet.parse(str(await executed_on(session)))
    if left:
        raise StepFailedError(step, f"it still lacks {left} after the empty transactions were injected")


@implements(StepKind.FORGET_ERRANT)
async def forget_errant(step: Step, env: Environment) -> None:
    """Remove errant GTIDs. Journal the set to keep first, as the server has none between RESET and SET."""
    session = await env.sessions.on(step.instance)
    executed = GtidSet.parse(str(await executed_on(session)))
    errant = GtidSet.parse(step.gtid_set)
    if step.number not in env.state.decided:
        await env.decide(step, str(executed - errant))
    kept = GtidSet.parse(env.state.decided[step.number])
    if executed == kept:
        return
    if executed - errant not in (kept, GtidSet.EMPTY):
        reason = f"its executed GTID set has changed unexpectedly to {executed}"
        raise StepFailedError(step, f"{reason}; expected {kept}")
    wipe, number = session.dialect.wipe_binary_logs, str(step.number)
    try:
        await session.act(wipe, step=number, timeout=env.timing.stop)
        await session.act(f"SET GLOBAL gtid_purged = {quoted_text(str(kept))}", step=number)
        actual = await executed_on(session)
    except MySQLError as error:
        reason = f"{error.reason}; gtid_purged has to be set to {kept}"
        if isinstance(error, StatementError) and GtidSet.parse(str(await executed_on(session))) == executed:
            reason = f"nothing was changed: {error.reason}"
            if step.threads is not Threads.DEFAULT:
                await session.act(session.dialect.start_replica, step=number, timeout=env.timing.stop)
        raise StepFailedError(step, reason) from None
    if actual != kept:
        raise StepFailedError(step, f"its executed GTID set is {actual} after the reset; expected {kept}")
