"""Acting on single transactions: skipping the one that failed, and errant ones.

With parallel workers the first transaction that is not executed need not be the one that failed. So the
applier first fails once more, with one worker. What was found is journalled before anything is skipped or
wiped: a repetition does the same, and does not go on to the next.
"""

from __future__ import annotations

import asyncio
import re
import time
from itertools import islice

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.by_position import next_relay_log
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    replicates_by_gtid,
)
from services.changes.steps.retrieved import why_not_retrieved_again
from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.connection import Row
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_file, quoted_text
from services.mysql.session import ActingSession
from services.mysql.worker_errors import STOPPED_BY_ANOTHER_WORKER
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

__all__ = ["forget_errant", "inject_empty", "skip_transaction"]

_GTID = re.compile(r"GTID_NEXT= *'([^']+)'|GTID ([0-9]+-[0-9]+-[0-9]+)")
_EVENTS, _PAGES = 500, 40
_FAILS_WITHIN_SECONDS = 10.0
_AT = "at "
"""Before the place of a transaction that has no GTID."""
_WORKERS = "workers "
"""Before the number of workers that the applier had, while it runs with one."""
_BATCH = 32
"""Empty transactions in one round trip: each commit waits for the disk, and perhaps for a replica."""


@implements(StepKind.SKIP_TRANSACTION)
async def skip_transaction(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if env.state.decided.get(step.number, _WORKERS).startswith(_WORKERS):
        what = await _failed(step, env, session)
        if not what:
            return
        await env.decide(step, what)
    what = env.state.decided[step.number]
    if what.startswith(_AT):
        await _skip_by_position(step, session, what)
    elif session.dialect.mariadb:
        await _skip_on_mariadb(step, env, session, what)
    elif not await executed_on(session) >= GtidSet.parse(what):
        await _commit_empty(step, session, [what])
    await env.journal.note(f"{step.instance}: the transaction {what} is skipped")


async def _failed(step: Step, env: Environment, session: ActingSession) -> str:
    """The GTID of the transaction that failed; without GTIDs ``at file:position``. "" if none fails now."""
    await _fail_with_one_worker(step, env, session)
    channel, executed = await channel_and_executed(session)
    if channel is None:
        raise StepFailedError(step, "it no longer has a replication channel")
    if not int(channel["Last_SQL_Errno"]):
        return ""
    if not await _has_gtids(session, channel):
        return _place(channel)
    found = await _next_transactions(session, channel, executed)
    if not found:
        raise StepFailedError(step, "the transaction that failed is not in its relay log")
    if session.dialect.mariadb and len({gtid.partition("-")[0] for gtid in found}) > 1:
        raise StepFailedError(
            step, "its source writes in several GTID domains: it is not certain which failed"
        )
    return found[0]


async def _has_gtids(session: ActingSession, channel: Row) -> bool:
    if session.dialect.mariadb:
        return replicates_by_gtid(session, channel)
    (row,) = await session.read("SELECT @@global.gtid_mode AS mode")
    return str(row["mode"]) == "ON"


def _place(channel: Row) -> str:
    return f"{_AT}{channel['Relay_Source_Log_File']}:{channel['Exec_Source_Log_Pos']}"


async def _fail_with_one_worker(step: Step, env: Environment, session: ActingSession) -> None:
    """MySQL: until the applier has stopped again, or goes on. MariaDB's stops at the first that failed."""
    if session.dialect.mariadb:
        return
    workers, number = session.dialect.workers, str(step.number)
    (row,) = await session.read(f"SELECT @@global.{workers} AS workers")
    count = int(env.state.decided.get(step.number, "").removeprefix(_WORKERS) or row["workers"])
    before = await channel_of(session)
    if before is None or count <= 1:
        return
    await env.decide(step, f"{_WORKERS}{count}")
    try:
        await session.act(f"SET GLOBAL {workers} = 1", session.dialect.start_applier, step=number)
        deadline = time.monotonic() + _FAILS_WITHIN_SECONDS
        while (channel := await channel_of(session)) and not _has_failed(channel):
            if time.monotonic() > deadline:
                break
            await asyncio.sleep(env.timing.poll * 10)
    finally:
        await session.act(f"SET GLOBAL {workers} = {count}", step=number)
    seen = int(before["Last_SQL_Errno"])
    if channel and seen != STOPPED_BY_ANOTHER_WORKER and int(channel["Last_SQL_Errno"]) not in (0, seen):
        errors = f"{channel['Last_SQL_Errno']}, before {seen}"
        reason = f"it fails for another reason now (error {errors}): {channel['Last_SQL_Error']}"
        raise StepFailedError(step, reason)


def _has_failed(channel: Row) -> bool:
    """While its workers end, the error may still change."""
    return channel["Replica_SQL_Running"] == "No" and int(channel["Last_SQL_Errno"]) != 0


async def _next_transactions(session: ActingSession, channel: Row, executed: TransactionSet) -> list[str]:
    """GTIDs in the relay log that are not executed, from the applier's place on, of one page of events."""
    file, position, skipped = str(channel["Relay_Log_File"]), int(channel["Relay_Log_Pos"]), 0
    for _ in range(_PAGES):
        events = await session.read(
            session.dialect.relay_log_events(quoted_file(file), position, skip=skipped, limit=_EVENTS)
        )
        matches = [match for event in events if (match := _GTID.search(str(event["Info"])))]
        gtids = [match[1] or match[2] for match in matches]
        left = [gtid for gtid in gtids if not executed >= _one(gtid, mariadb=session.dialect.mariadb)]
        if left:
            return left
        following = [name for event in events if (name := next_relay_log(event, file))]
        if following:
            file, position, skipped = following[-1], 4, 0
        elif len(events) < _EVENTS:
            return []
        else:
            skipped += _EVENTS
    return []


def _one(gtid: str, *, mariadb: bool) -> TransactionSet:
    if not mariadb:
        return GtidSet.parse(gtid)
    domain_and_server, _, sequence = gtid.rpartition("-")
    return MariadbGtidSet.parse(f"{domain_and_server}-{sequence}..{sequence}")


async def _skip_by_position(step: Step, session: ActingSession, place: str) -> None:
    channel = await channel_of(session)
    if channel is not None and _place(channel) == place:
        await session.act(session.dialect.skip_one, step=str(step.number))


async def _skip_on_mariadb(step: Step, env: Environment, session: ActingSession, gtid: str) -> None:
    """Its position is put behind the transaction; what follows is read from the source again."""
    (row,) = await session.read("SELECT @@global.gtid_slave_pos AS place")
    domain = gtid.partition("-")[0]
    position = {one.partition("-")[0]: one for one in str(row["place"] or "").split(",") if one}
    if int(position.get(domain, "0-0-0").rpartition("-")[2]) >= int(gtid.rpartition("-")[2]):
        return
    lost = await why_not_retrieved_again(env, session)
    if lost:
        raise StepFailedError(step, f"it cannot be skipped without discarding the relay log, but {lost}")
    place = quoted_text(",".join({**position, domain: gtid}.values()))
    await session.act(session.dialect.stop_replica, step=str(step.number), timeout=env.timing.stop)
    await session.act(f"SET GLOBAL gtid_slave_pos = {place}", step=str(step.number))


async def _commit_empty(step: Step, session: ActingSession, gtids: list[str]) -> None:
    """Behind one guard: between these statements there must be none other. A session that fails is ended."""
    each = "; ".join(f"SET SESSION GTID_NEXT = {quoted_text(gtid)}; BEGIN; COMMIT" for gtid in gtids)
    try:
        await session.act(f"{each}; SET SESSION GTID_NEXT = 'AUTOMATIC'", step=str(step.number), timeout=5.0)
    except MySQLError:
        await session.close()  # its GTID_NEXT would be used by the next statement
        raise


@implements(StepKind.INJECT_EMPTY)
async def inject_empty(step: Step, env: Environment) -> None:
    """What the master has by now is left out, so that a repetition does the rest."""
    session = await env.sessions.on(step.instance)
    missing = GtidSet.parse(step.gtid_set) - GtidSet.parse(str(await executed_on(session)))
    each = missing.each()
    while batch := list(islice(each, _BATCH)):
        await _commit_empty(step, session, batch)
    left = GtidSet.parse(step.gtid_set) - GtidSet.parse(str(await executed_on(session)))
    if left:
        raise StepFailedError(step, f"it does not have {left}")


@implements(StepKind.FORGET_ERRANT)
async def forget_errant(step: Step, env: Environment) -> None:
    """The set to keep is journalled first: between the wipe and the SET the server has none."""
    session = await env.sessions.on(step.instance)
    executed = GtidSet.parse(str(await executed_on(session)))
    errant = GtidSet.parse(step.gtid_set)
    if step.number not in env.state.decided:
        await env.decide(step, str(executed - errant))
    kept = GtidSet.parse(env.state.decided[step.number])
    if executed == kept:
        return
    if executed - errant not in (kept, GtidSet.EMPTY):
        reason = f"it has executed {executed}, which is neither what it had nor nothing"
        raise StepFailedError(step, f"{reason}; it should have executed {kept}")
    wipe, number = session.dialect.wipe_binary_logs, str(step.number)
    try:
        await session.act(wipe, step=number, timeout=env.timing.stop)
        await session.act(f"SET GLOBAL gtid_purged = {quoted_text(str(kept))}", step=number)
        found = await executed_on(session)
    except MySQLError as error:
        reason = f"{error.reason}; gtid_purged has to be set to {kept}"
        if isinstance(error, StatementError) and GtidSet.parse(str(await executed_on(session))) == executed:
            reason = f"nothing was changed: {error.reason}"
            if step.threads is not Threads.DEFAULT:
                await session.act(session.dialect.start_replica, step=number, timeout=env.timing.stop)
        raise StepFailedError(step, reason) from None
    if found != kept:
        raise StepFailedError(step, f"it has executed {found} now, and should have {kept}")
