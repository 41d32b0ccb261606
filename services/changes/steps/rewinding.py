"""Undoes an old master's extra transactions, verifies that, and moves its GTIDs back.

The server's GTIDs tell how far an interrupted step has come, and any unexpected value fails it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.binary_log_reset import reset_binary_logs
from services.changes.steps.client_sessions import kill_client_sessions
from services.changes.steps.replica_position import set_gtid_slave_pos
from services.model.gtid_text import parse_gtids
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_dump import DumpError, dump_tail
from services.mysql.binlogs.rewind_facts import count_open_transactions, read_rewind_facts
from services.mysql.binlogs.row_events import ParsedLog, parse_transactions, undo_statements
from services.mysql.binlogs.row_images import UnreadableEventError
from services.mysql.connection import Connection, Login
from services.mysql.errors import LostError, MySQLError
from services.mysql.literals import quoted_text
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.rejoin.rewind_checks import (
    MAX_BYTES,
    MAX_ROWS,
    describe_changes,
    ordered_gtids,
    why_not_undoable,
    why_undo_differs,
)
from services.planning.step_kinds import StepKind
from services.planning.step_options import RewindOptions

_CONNECT_SECONDS = 5.0
_WORK_SECONDS = _UNDO_SECONDS = 60.0
_ROLLBACK_SECONDS = 10.0
"""How long to wait for the transactions that InnoDB rolls back in the background after a crash."""
_POLL_SECONDS = 0.15
"""InnoDB renews its list of transactions only after 0.1 s without a reader."""
_PACKET_BYTES = 2**19
_GUARD_BYTES = 1024
"""An upper bound on what a session adds to each statement."""


@dataclass(frozen=True, slots=True)
class Undo:
    count: int
    tables: str
    """Each changed table, with its numbers of rows."""
    declaration: str
    statements: Sequence[str]


async def prepare_undo(step: Step, login: Login, *, mariadb: bool) -> Undo:
    """Check every condition on the server, and build the undo. Raises StepFailedError or MySQLError."""
    options = step.options_as(RewindOptions)
    extra, kept = (parse_gtids(text, mariadb=mariadb) for text in (options.extra, options.kept))
    log = await _read_log(step, login, mariadb=mariadb)
    names = {change.table for transaction in log.transactions for change in transaction.changes}
    async with await Connection.open(step.instance, login, timeout=_CONNECT_SECONDS) as connection:
        deadline = time.monotonic() + _ROLLBACK_SECONDS
        while await count_open_transactions(connection) and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)
        facts = await read_rewind_facts(connection, names)
    if why := why_not_undoable(log.transactions, extra, kept, facts):
        raise StepFailedError(step, why)
    limit = int(facts.variables["max_allowed_packet"])
    max_bytes = min(limit - _GUARD_BYTES, _PACKET_BYTES)
    keyless = {name for name, table in facts.tables.items() if not table.has_key}
    declaration, statements = await asyncio.to_thread(
        undo_statements, log, keyless, mariadb=mariadb, max_bytes=max_bytes
    )
    if any(len(statement) + _GUARD_BYTES > limit for statement in statements):
        raise StepFailedError(step, f"the undo of one row exceeds max_allowed_packet ({limit})")
    tables = describe_changes(log.transactions)
    return Undo(len(log.transactions), tables, declaration, statements)


async def _read_log(step: Step, login: Login, *, mariadb: bool, copies: int = 1) -> ParsedLog:
    """Read all that the server has logged from its first extra transaction on."""
    start, max_bytes = step.options_as(RewindOptions).start, copies * MAX_BYTES
    connection = await Connection.open(step.instance, login, timeout=_CONNECT_SECONDS)
    try:
        events = await dump_tail(
            connection, start, mariadb=mariadb, max_bytes=max_bytes, timeout=_WORK_SECONDS
        )
        return await asyncio.to_thread(
            parse_transactions, events, max_rows=copies * MAX_ROWS, max_bytes=max_bytes
        )
    except (DumpError, UnreadableEventError) as error:
        raise StepFailedError(step, str(error)) from None
    finally:
        connection.abort()


async def _logged_on(session: FencedSession) -> TransactionSet:
    mariadb = session.dialect.mariadb
    (row,) = await session.read(
        f"SELECT @@global.{'gtid_binlog_state' if mariadb else 'gtid_executed'} AS gtids"
    )
    return parse_gtids(str(row["gtids"] or ""), mariadb=mariadb)


def _gtids_of(step: Step, session: FencedSession) -> tuple[TransactionSet, TransactionSet]:
    """Return the server's GTIDs before the rewind, and after it."""
    options = step.options_as(RewindOptions)
    extra, kept = (
        parse_gtids(text, mariadb=session.dialect.mariadb) for text in (options.extra, options.kept)
    )
    return kept | extra, kept


@implements(StepKind.UNDO_TRANSACTIONS)
async def undo_transactions(step: Step, env: Environment) -> None:
    session, number = await env.sessions.on(step.instance), str(step.number)
    dialect, (original, _) = session.dialect, _gtids_of(step, session)
    try:
        if await _logged_on(session) == original:  # or else an earlier attempt has committed
            undo = await prepare_undo(step, env.login, mariadb=dialect.mariadb)
            if not undo.statements:
                return
            await _admit_only_this_session(session, number)
            await _apply(undo, session, step)
            if (gained := await _logged_on(session) - original).count == 1:
                await env.decide(step, gained.single_line())  # a copy after a failure may delete it
    finally:
        await env.sessions.close()  # this rolls back a failed undo, and ends the session's replay mode
        with suppress(MySQLError):
            session = await env.sessions.on(step.instance)
            await session.set_read_only(step=number)
            await _set_default_access(session, "READ WRITE", number)


async def _admit_only_this_session(session: FencedSession, number: str) -> None:
    """Allow privileged writes, but not those of a job such as a heartbeat that keeps trying this server."""
    await _set_default_access(session, "READ ONLY", number)
    await kill_client_sessions(session, step=number)
    if session.dialect.blocks_privileged_writes:
        await session.act(session.dialect.allow_privileged_writes, step=number)


async def _set_default_access(session: FencedSession, mode: str, number: str) -> None:
    """This applies to later connections, privileged ones too, but not to ours. MariaDB would need SUPER."""
    if not session.dialect.mariadb:
        await session.act(f"SET GLOBAL TRANSACTION {mode}", step=number)


async def _apply(undo: Undo, session: FencedSession, step: Step) -> None:
    number = str(step.number)
    # A BINLOG statement must end its packet, because it hides that further results follow.
    await session.act(undo.declaration, step=number)
    # On MySQL, the declaration leaves the session waiting for a GTID from the log.
    automatic = [] if session.dialect.mariadb else ["SET gtid_next = 'AUTOMATIC'"]
    await session.act(*automatic, "BEGIN", step=number)
    deadline = time.monotonic() + _UNDO_SECONDS
    for statement in undo.statements:
        try:
            await session.act(statement, step=number, timeout=deadline - time.monotonic() + _POLL_SECONDS)
        except LostError:
            if time.monotonic() < deadline:
                raise
        if time.monotonic() >= deadline:  # unlike a lost connection, this is not retried
            raise StepFailedError(step, f"the undo takes longer than {_UNDO_SECONDS:g} s")
    await session.act("COMMIT", step=number, timeout=_WORK_SECONDS)


@implements(StepKind.VERIFY_UNDO)
async def verify_undo(step: Step, env: Environment) -> None:
    """Journal the GTIDs with which the data was found to be as before the extra transactions."""
    session = await env.sessions.on(step.instance)
    mariadb, (original, _) = session.dialect.mariadb, _gtids_of(step, session)
    logged = await _logged_on(session)
    log = await _read_log(step, env.login, mariadb=mariadb, copies=3)
    is_extra = [original >= parse_gtids(one.gtid, mariadb=mariadb) for one in log.transactions]
    extra = [one for one, is_old in zip(log.transactions, is_extra, strict=True) if is_old]
    later = [one for one, is_old in zip(log.transactions, is_extra, strict=True) if not is_old]
    if why := await asyncio.to_thread(why_undo_differs, extra, later):
        raise StepFailedError(step, why)
    if logged != original | parse_gtids(",".join(undo.gtid for undo in later), mariadb=mariadb):
        raise StepFailedError(step, f"its GTIDs have changed unexpectedly to {logged.single_line()}")
    await env.decide(step, logged.single_line())


@implements(StepKind.RESET_POSITION)
async def reset_position(step: Step, env: Environment) -> None:
    session, number = await env.sessions.on(step.instance), str(step.number)
    dialect, (_, kept) = session.dialect, _gtids_of(step, session)
    if (verified := env.state.decided.get(step.number - 1)) is None:
        raise StepFailedError(step, "the undo has not been verified")
    await kill_client_sessions(session, step=number)  # a long SELECT would keep the lock waiting
    await session.act("FLUSH TABLES WITH READ LOCK", step=number, timeout=env.timing.stop)
    try:  # under the lock, no write can vanish with the binary logs
        logged = await _logged_on(session)
        if logged and logged not in (kept, parse_gtids(verified, mariadb=dialect.mariadb)):
            raise StepFailedError(step, f"it was written to after the undo: it has {logged.single_line()}")
        setting = f"SET GLOBAL gtid_purged = {quoted_text(kept.single_line())}"
        if isinstance(kept, MariadbGtidSet):  # it takes the last entry for its position
            setting = f"SET GLOBAL gtid_binlog_state = {quoted_text(','.join(ordered_gtids(kept)))}"
        await reset_binary_logs(step, session, setting, env.timing.stop)
    finally:
        with suppress(MySQLError):  # a lost session has released it
            await session.read("UNLOCK TABLES")
    if isinstance(kept, MariadbGtidSet):
        await set_gtid_slave_pos(step, session, quoted_text(ordered_gtids(kept)[-1]))
    await _set_default_access(session, "READ WRITE", number)  # the undo may have failed to do so
    if (logged := await _logged_on(session)) != kept:
        raise StepFailedError(
            step, f"it has {logged.single_line()} after the reset, instead of {kept.single_line()}"
        )
