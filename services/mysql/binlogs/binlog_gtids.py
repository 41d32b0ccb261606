"""Finds the binary logs that contain given transactions. The server keeps no index of GTIDs by file."""

from __future__ import annotations

from collections.abc import Sequence

from services.host.timeouts import wait_for
from services.model.coordinates import INNODB_BINLOG_SUFFIX
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_file
from services.mysql.polling.poll import PolledServer

_STATEMENT_SECONDS = 10.0
_TOTAL_SECONDS = 60.0
_EVENTS_READ = 4
"""Enough for the format description, an optional start-of-encryption event, and Previous_gtids."""


class LocateError(Exception):
    """The transactions could not be located in the binary logs. The message gives the reason."""


async def locate_in_binary_logs(
    key: InstanceKey, login: Login, wanted: TransactionSet, *, connect_seconds: float
) -> tuple[str, ...]:
    """List the binary logs that contain any ``wanted`` transaction, oldest first. Raises LocateError."""
    try:
        server = await PolledServer.connect(key, login, timeout=connect_seconds)
        try:
            return await wait_for(_locate(server, wanted), _TOTAL_SECONDS)
        finally:
            server.connection.abort()
    except TimeoutError:
        raise LocateError(f"{key}: reading the binary logs timed out after {_TOTAL_SECONDS:g} s") from None
    except StatementError as error:
        advice = "; orchestray's account needs REPLICATION SLAVE and REPLICATION CLIENT on this server"
        raise LocateError(f"{key}: {error.reason}{advice}") from None
    except MySQLError as error:
        raise LocateError(f"{key}: {error.reason}") from None
    except GtidSyntaxError as error:
        raise LocateError(f"{key}: {error}") from None


async def _locate(server: PolledServer, wanted: TransactionSet) -> tuple[str, ...]:
    connection, mariadb = server.connection, isinstance(wanted, MariadbGtidSet)
    starts = await _known_starts(connection, mariadb=mariadb)
    purged, executed = (
        ("''", "@@gtid_binlog_state") if mariadb else ("@@gtid_purged", "@@global.gtid_executed")
    )
    ((row,),) = await connection.query(
        f"SELECT {purged} AS purged, {executed} AS executed", timeout=_STATEMENT_SECONDS
    )
    if gone := (starts[0][1] if mariadb else GtidSet.parse(row["purged"])) & wanted:
        raise LocateError(f"{connection.key}: transactions {gone} are already purged from the binary logs")
    return binlogs_containing(wanted, starts, parse_gtids(row["executed"], mariadb=mariadb))


async def read_binlog_start_gtids(server: Instance, login: Login) -> list[TransactionSet]:
    """Return the transactions that precede each binary log, oldest first. Raises MySQLError."""
    async with await Connection.open(server.key, login, timeout=_STATEMENT_SECONDS) as connection:
        return [start for _, start in await _known_starts(connection, mariadb=server.is_mariadb)]


async def _known_starts(connection: Connection, *, mariadb: bool) -> list[tuple[str, TransactionSet]]:
    starts = await binlog_start_gtids(connection, mariadb=mariadb)
    if starts and starts[0][0].endswith(INNODB_BINLOG_SUFFIX):
        raise MySQLError(connection.key, "binlog_storage_engine = innodb does not show which file has a GTID")
    return starts


async def binlog_start_gtids(connection: Connection, *, mariadb: bool) -> list[tuple[str, TransactionSet]]:
    """Return each binary log's name with the transactions that precede it, oldest first."""
    (logs,), starts = await connection.query("SHOW BINARY LOGS", timeout=_STATEMENT_SECONDS), []
    for name in (str(row["Log_name"]) for row in logs):
        (events,) = await connection.query(
            f"SHOW BINLOG EVENTS IN {quoted_file(name)} LIMIT {_EVENTS_READ}", timeout=_STATEMENT_SECONDS
        )
        states = (event["Info"] for event in events if event["Event_type"] in ("Previous_gtids", "Gtid_list"))
        starts.append((name, parse_gtids(str(next(states, "")).strip("[]"), mariadb=mariadb)))
    return starts


def binlogs_containing(
    wanted: TransactionSet, previous: Sequence[tuple[str, TransactionSet]], executed: TransactionSet
) -> tuple[str, ...]:
    """Return the names of the binary logs that contain any ``wanted`` transaction, oldest first.

    ``previous`` lists each file with its ``Previous_gtids``, oldest first. ``executed``, the server's current
    GTID set, marks the end of the last file.
    """
    ends = [*(before for _, before in previous), executed][1:]
    return tuple(
        name
        for (name, before), end in zip(previous, ends, strict=True)
        if not ((end - before) & wanted).is_empty
    )
