"""Finds the binary logs of a server that contain given transactions. The server has no index of them."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from services.host.timeouts import wait_for
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_file
from services.mysql.poll import PolledServer

__all__ = ["LocateError", "files_with", "locate_in_binary_logs", "log_starts", "read_log_starts"]

_STATEMENT_SECONDS = 10.0
_WHOLE_SECONDS = 60.0
_EVENTS_READ = 4
"""Format description, a start-of-encryption event perhaps, then Previous_gtids."""


class LocateError(Exception):
    """The transactions cannot be located; the text says why."""


async def locate_in_binary_logs(
    key: InstanceKey, login: Login, wanted: TransactionSet, *, connect_seconds: float
) -> tuple[str, ...]:
    """Names of the binary logs that contain any of ``wanted``, oldest first. Raises LocateError."""
    try:
        server = await PolledServer.connect(key, login, timeout=connect_seconds)
        try:
            return await wait_for(_located(server, wanted), _WHOLE_SECONDS)
        finally:
            server.connection.abort()
    except asyncio.TimeoutError:
        raise LocateError(f"{key}: its binary logs were not read within {_WHOLE_SECONDS:g} s") from None
    except StatementError as error:
        advice = "; orchestray's account needs REPLICATION SLAVE and REPLICATION CLIENT there"
        raise LocateError(f"{key}: {error.reason}{advice}") from None
    except MySQLError as error:
        raise LocateError(f"{key}: {error.reason}") from None
    except GtidSyntaxError as error:
        raise LocateError(f"{key}: {error}") from None


async def _located(server: PolledServer, wanted: TransactionSet) -> tuple[str, ...]:
    connection, mariadb = server.connection, isinstance(wanted, MariadbGtidSet)
    starts = await log_starts(connection, mariadb=mariadb)
    purged, executed = (
        ("''", "@@gtid_binlog_state") if mariadb else ("@@gtid_purged", "@@global.gtid_executed")
    )
    ((row,),) = await connection.query(
        f"SELECT {purged} AS purged, {executed} AS executed", timeout=_STATEMENT_SECONDS
    )
    if gone := (starts[0][1] if mariadb else GtidSet.parse(row["purged"])) & wanted:
        raise LocateError(f"{connection.key}: {gone} of it is already purged")
    return files_with(wanted, starts, parse_gtids(row["executed"], mariadb=mariadb))


async def read_log_starts(server: Instance, login: Login) -> list[TransactionSet]:
    """Return the transactions that precede each binary log, oldest first. Raises MySQLError."""
    connection = await Connection.open(server.key, login, timeout=_STATEMENT_SECONDS)
    try:
        return [start for _, start in await log_starts(connection, mariadb=server.is_mariadb)]
    finally:
        await connection.close()


async def log_starts(connection: Connection, *, mariadb: bool) -> list[tuple[str, TransactionSet]]:
    """Return each binary log's name with the transactions that precede it, oldest first."""
    (logs,), starts = await connection.query("SHOW BINARY LOGS", timeout=_STATEMENT_SECONDS), []
    for name in (str(row["Log_name"]) for row in logs):
        (events,) = await connection.query(
            f"SHOW BINLOG EVENTS IN {quoted_file(name)} LIMIT {_EVENTS_READ}", timeout=_STATEMENT_SECONDS
        )
        states = (event["Info"] for event in events if event["Event_type"] in ("Previous_gtids", "Gtid_list"))
        starts.append((name, parse_gtids(str(next(states, "")).strip("[]"), mariadb=mariadb)))
    return starts


def files_with(
    wanted: TransactionSet, previous: Sequence[tuple[str, TransactionSet]], executed: TransactionSet
) -> tuple[str, ...]:
    """Names of the files that hold a part of ``wanted``, in order.

    ``previous`` has each file with its ``Previous_gtids``, oldest first. The last file ends with what is
    ``executed`` now.
    """
    ends = [*(before for _, before in previous), executed][1:]
    return tuple(
        name
        for (name, before), end in zip(previous, ends, strict=True)
        if not ((end - before) & wanted).is_empty
    )
