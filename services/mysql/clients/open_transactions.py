"""Lists the open InnoDB transactions.

On MySQL 9.7, every read of ``information_schema.innodb_trx`` fails while a transaction runs a statement that
contains binary data or a four-byte character. The transactions are then taken from InnoDB's status report,
which omits those that have only read.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from services.mysql.connection import Row
from services.mysql.errors import UNCONVERTIBLE_TEXT, StatementError

# trx_started is in the server's system time zone, regardless of the session's time zone.
_TABLE = (
    "SELECT trx_mysql_thread_id AS id, trx_state AS state, trx_rows_modified AS changes, "
    "trx_lock_structs AS locks, trx_query IS NOT NULL AS has_statement, TIMESTAMPDIFF(SECOND, trx_started, "
    "CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')) AS seconds FROM information_schema.innodb_trx"
)
_REPORT = "SHOW ENGINE INNODB STATUS"
_HEADINGS = ("\nLIST OF TRANSACTIONS FOR EACH SESSION:", "\nFILE I/O\n")
"""A report that exceeds 1 MiB lacks one of these, and some transactions."""
_ENTRY = re.compile(
    r"^---TRANSACTION \d+, (?!not started)(?:ACTIVE (?:\(PREPARED\) )?(?P<seconds>\d+) sec)?.*\n"
    r"(?:mysql tables in use .*\n)?"
    r"(?P<state>LOCK WAIT|ROLLING BACK|COMMITTING)? ?(?:(?P<locks>\d+) lock struct[^\n]*?)?"
    r"(?:, undo log entries (?P<changes>\d+))?(?:\n|(?<=\n))"
    r"(?:MySQL thread id (?P<id>\d+),.*\n(?P<statement>(?!---|Trx read view |TABLE LOCK |RECORD LOCKS ).)?)?",
    re.MULTILINE,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenTransaction:
    session: int
    """The connection's ID, or 0 for a prepared transaction without a connection."""
    seconds: int
    has_changes: bool
    has_locks: bool
    waits_for_lock: bool
    undoes_statement: bool
    """Whether it is rolling back during a statement, which still holds its metadata locks."""


async def read_open_transactions(
    query: Callable[[str], Awaitable[list[list[Row]]]], *others: str, needs_all: bool = False
) -> tuple[list[OpenTransaction], list[list[Row]]]:
    """Return the transactions, and the rows of ``others``, which share the round trip. Raises MySQLError.

    Without ``needs_all``, some transactions may be missing if hundreds of them run long statements.
    """
    try:
        *results, rows = await query("; ".join((*others, _TABLE)))
    except StatementError as error:
        if error.errno != UNCONVERTIBLE_TEXT:
            raise
        *results, (report,) = await query("; ".join((*others, _REPORT)))
        status = str(report["Status"])
        if needs_all and not all(heading in status for heading in _HEADINGS):
            text = "its open transactions cannot be listed, because InnoDB's status report is too long"
            raise StatementError(error.key, text, error.errno) from None
        entries = (entry.groupdict() for entry in _ENTRY.finditer(status))
        rows = [entry | {"has_statement": entry["statement"] is not None} for entry in entries]
    return [_transaction(row) for row in rows], results


def _transaction(row: Row) -> OpenTransaction:
    return OpenTransaction(
        session=int(row["id"] or 0),
        seconds=int(row["seconds"] or 0),
        has_changes=int(row["changes"] or 0) > 0,
        has_locks=int(row["locks"] or 0) > 0,
        waits_for_lock=row["state"] == "LOCK WAIT",
        undoes_statement=row["state"] == "ROLLING BACK" and bool(row["has_statement"]),
    )
