"""Reads the evidence for which clients hold the locks that SQL threads wait for. It raises MySQLError."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress

from services.mysql.clients.open_transactions import OpenTransaction
from services.mysql.clients.processes import (
    Process,
)
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.planning.failover.applier_locks import (
    Client,
    LockClues,
    changed_tables,
    holder_by_elimination,
    is_backup_lock,
    locks_conflict,
)

IS_INSTRUMENTED = (
    "SELECT 1 FROM performance_schema.setup_instruments "
    "WHERE NAME = 'wait/lock/metadata/sql/mdl' AND ENABLED = 'YES'"
)
_METADATA_LOCKS = (
    "SELECT DISTINCT holder.PROCESSLIST_ID AS id, wanted.LOCK_TYPE AS wanted, held.LOCK_TYPE AS held "
    "FROM performance_schema.metadata_locks AS wanted "
    "JOIN performance_schema.metadata_locks AS held ON held.OBJECT_TYPE = wanted.OBJECT_TYPE "
    "AND held.OBJECT_SCHEMA <=> wanted.OBJECT_SCHEMA AND held.OBJECT_NAME <=> wanted.OBJECT_NAME "
    "JOIN performance_schema.threads AS waiter ON waiter.THREAD_ID = wanted.OWNER_THREAD_ID "
    "JOIN performance_schema.threads AS holder ON holder.THREAD_ID = held.OWNER_THREAD_ID "
    "WHERE wanted.LOCK_STATUS = 'PENDING' AND held.LOCK_STATUS = 'GRANTED' AND waiter.PROCESSLIST_ID IN ({})"
)
_GLOBAL_LOCKS = (
    "SELECT PROCESSLIST_ID AS id, OBJECT_TYPE AS object, LOCK_TYPE AS type "
    "FROM performance_schema.metadata_locks JOIN performance_schema.threads ON THREAD_ID = OWNER_THREAD_ID "
    "WHERE OBJECT_TYPE RLIKE '^(GLOBAL|COMMIT|BACKUP)'"
)
_ROW_LOCKS = (
    "SELECT DISTINCT holder.PROCESSLIST_ID AS id, holder.THREAD_ID AS owner "
    "FROM performance_schema.data_lock_waits "
    "JOIN performance_schema.threads AS waiter ON waiter.THREAD_ID = REQUESTING_THREAD_ID "
    "JOIN performance_schema.threads AS holder ON holder.THREAD_ID = BLOCKING_THREAD_ID "
    "WHERE waiter.PROCESSLIST_ID IN ({})"
)
_INNODB_ROW_LOCKS = (
    "SELECT DISTINCT holder.trx_mysql_thread_id AS id, holder.trx_id AS owner "
    "FROM information_schema.innodb_lock_waits "
    "JOIN information_schema.innodb_trx AS waiter ON waiter.trx_id = requesting_trx_id "
    "JOIN information_schema.innodb_trx AS holder ON holder.trx_id = blocking_trx_id "
    "WHERE holder.trx_lock_structs > 0 AND waiter.trx_mysql_thread_id IN ({})"
)
_COUNTERS = (
    "SHOW GLOBAL STATUS WHERE Variable_name IN "
    "('Com_lock_tables', 'Com_ha_open', 'Com_flush', 'Com_backup', 'Com_backup_lock')"
)
_ENGINE = "SELECT ENGINE FROM information_schema.tables WHERE table_schema = '{}' AND table_name = '{}'"
_LOCKED_TABLES = re.compile(r"not started.*\nmysql tables in use|\.\.\. truncated\.\.\.")
"""In InnoDB's status report, LOCK TABLES outside a transaction, or a gap that could hide it."""


async def listed_holders(session: FencedSession, waiting: Collection[int]) -> set[int]:
    """Return the sessions that the server itself lists as blocking the ``waiting`` ones."""
    ids, holders = ", ".join(map(str, waiting)), set[int]()
    with suppress(StatementError):
        rows = await session.read(_METADATA_LOCKS.format(ids))
        holders |= {row["id"] for row in rows if locks_conflict(row["wanted"], row["held"])}
    with suppress(StatementError):
        is_modern = not session.dialect.mariadb and session.dialect.since >= (8,)
        sharing = defaultdict[str, list[int]](list)
        for row in await session.read((_ROW_LOCKS if is_modern else _INNODB_ROW_LOCKS).format(ids)):
            sharing[str(row["owner"])].append(row["id"])
        # On MariaDB, all transactions that have only read have the ID 0.
        holders |= {sessions[0] for sessions in sharing.values() if len(sessions) == 1}
    return holders


async def backup_lock_holders(session: FencedSession) -> set[int] | None:
    """Return the sessions that hold or await a backup lock or a global read lock, or None if unknown."""
    with suppress(StatementError):
        is_instrumented, rows = await session.read_all(IS_INSTRUMENTED, _GLOBAL_LOCKS)
        if is_instrumented:
            return {row["id"] for row in rows if is_backup_lock(row["object"], row["type"])}
    return None


async def may_run_backup(session: FencedSession, *, step: str) -> bool:
    """Return whether a MariaDB client may hold a backup lock. Only one can be in a backup stage at a time."""
    counters = await _counters(session)
    if counters["Com_backup"]:
        try:
            start = "SET STATEMENT lock_wait_timeout = 0 FOR BACKUP STAGE START"
            await session.act(start, step=step, then="BACKUP STAGE END")
        except StatementError:
            return True
    return bool(counters["Com_backup_lock"])


async def eliminated_holder(
    session: FencedSession,
    applier: Process,
    clients: Sequence[Process],
    transactions: Sequence[OpenTransaction],
    waited: float,
) -> int | None:
    """Return the only MariaDB client that can hold the table for which ``applier`` waits, or None."""
    counters, statement = await _counters(session), applier.statement
    tables = changed_tables(statement, applier.database)
    found = await session.read_all(*(_ENGINE.format(*table) for table in tables)) if tables else []
    has_table_locks = bool(counters["Com_ha_open"])
    if counters["Com_lock_tables"] and not has_table_locks:
        (report,) = await session.read("SHOW ENGINE INNODB STATUS")
        has_table_locks = bool(_LOCKED_TABLES.search(str(report["Status"])))
    ages = {transaction.session: transaction.seconds for transaction in transactions}
    for client in clients:
        # A statement that is queued behind the SQL thread holds nothing, unless its transaction does.
        if not client.is_idle and client.state != applier.state:
            ages[client.id] = max(ages.get(client.id, 0), client.seconds)
    ids = [client.id for client in clients] + [0] * (0 in ages)  # a prepared transaction has no connection
    clues = LockClues(
        waited=waited,
        statement=statement,
        clients=[Client(number, ages.get(number)) for number in ids],
        changes_innodb_tables={row["ENGINE"] for rows in found for row in rows} == {"InnoDB"},
        has_table_locks=has_table_locks,
        has_flushed=bool(counters["Com_flush"]),
    )
    return holder_by_elimination(clues)


async def _counters(session: FencedSession) -> dict[str, int]:
    rows = await session.read(_COUNTERS)
    return defaultdict(int, {str(row["Variable_name"]): int(row["Value"]) for row in rows})
