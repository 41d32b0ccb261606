"""Fetches a set of transactions from a server's binary logs over the replication protocol."""

from __future__ import annotations

import struct
import time
from collections.abc import Callable
from dataclasses import dataclass

from services.model.coordinates import INNODB_BINLOG_SUFFIX, NO_COORDINATES, BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_events import TooLargeError, TransactionCopier, encode_gtids
from services.mysql.binlogs.binlog_gtids import binlog_start_gtids
from services.mysql.connection import Connection
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_text

_STATEMENT_SECONDS = 10.0
_COM_BINLOG_DUMP, _COM_BINLOG_DUMP_GTID = 0x12, 0x1E
_NON_BLOCK, _ANNOTATE_ROWS = 1, 2
_FIRST_POSITION = 4
_CANNOT_SERVE = 1236
_MYSQL_SETUP = "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE'"
_MARIADB_SETUP = "SET @master_binlog_checksum = 'NONE', @mariadb_slave_capability = 4"
_SERVER_ID = 0
"""No replica can have server ID 0, so the dump never makes the server disconnect a replica."""


class DumpError(Exception):
    """The requested transactions could not be fetched from the binary logs."""


@dataclass(frozen=True, slots=True)
class DumpRequest:
    command: int
    payload: bytes
    setup: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DumpResult:
    count: int
    last_written_at: float
    """The Unix time of the newest event, converted to this host's clock."""
    share_a_connection: bool | None
    """None if the events do not identify the connection of every transaction."""
    commit_groups: int | None = None
    start: BinlogCoordinates = NO_COORDINATES
    """Where the first of the transactions begins."""
    tables: tuple[str, ...] = ()
    created_tables: frozenset[str] = frozenset()


async def prepare_dump(connection: Connection, wanted: TransactionSet) -> DumpRequest:
    """Build a dump request that skips most of the unwanted transactions. Raises MySQLError or DumpError."""
    if isinstance(wanted, MariadbGtidSet):
        return await _mariadb_request(connection, wanted)
    assert isinstance(wanted, GtidSet)
    ((row,),) = await connection.query(
        "SELECT @@global.gtid_executed AS executed, @@global.gtid_purged AS purged",
        timeout=_STATEMENT_SECONDS,
    )
    _check_not_purged(wanted & GtidSet.parse(row["purged"]))
    skipped = encode_gtids(GtidSet.parse(row["executed"]) - wanted)
    payload = struct.pack("<HIIQI", _NON_BLOCK, _SERVER_ID, 0, _FIRST_POSITION, len(skipped)) + skipped
    return DumpRequest(_COM_BINLOG_DUMP_GTID, payload, _MYSQL_SETUP)


async def _mariadb_request(connection: Connection, wanted: MariadbGtidSet) -> DumpRequest:
    starts = await binlog_start_gtids(connection, mariadb=True)
    _check_not_purged(starts[0][1] & wanted)
    file, before = [(name, start) for name, start in starts if not start & wanted][-1]
    setup = _MARIADB_SETUP
    # Given the GTID that precedes the first wanted transaction, the server can skip ahead within the file.
    (source, intervals), *others = wanted.intervals().items()
    if others and file.endswith(INNODB_BINLOG_SUFFIX):  # it can only be read from a GTID onwards
        raise DumpError("with binlog_storage_engine = innodb, those of several origins cannot be read")
    previous = f"{source.domain}-{source.server}-{intervals[0][0] - 1}"
    if not others and not before.contains(MariadbGtidSet.parse(previous)):
        ((row,),) = await connection.query("SELECT @@gtid_binlog_pos AS pos", timeout=_STATEMENT_SECONDS)
        ends = [gtid for gtid in row["pos"].split(",") if not gtid.startswith(f"{source.domain}-")]
        state = MariadbGtidSet.parse(",".join((previous, *ends)))
        setup += f", @slave_connect_state = '{state}'"
    payload = struct.pack("<IHI", _FIRST_POSITION, _NON_BLOCK | _ANNOTATE_ROWS, _SERVER_ID) + file.encode()
    return DumpRequest(_COM_BINLOG_DUMP, payload, setup)


def _check_not_purged(purged: TransactionSet) -> None:
    if purged:
        raise DumpError(f"the server's binary logs no longer contain {purged}")


async def why_cannot_serve(source: Connection, applied: str, *, mariadb: bool) -> str:
    """Return why the server would refuse a replica with these GTIDs, or "". Raises MySQLError.

    The account needs only REPLICATION SLAVE. The connection cannot be used afterwards.
    """
    if not mariadb:
        ((row,),) = await source.query("SELECT @@global.gtid_purged AS purged", timeout=_STATEMENT_SECONDS)
        purged = GtidSet.parse(row["purged"]) - GtidSet.parse(applied)
        return f"it has purged {purged.single_line()}" if purged else ""
    setup = f"{_MARIADB_SETUP}, @slave_connect_state = {quoted_text(applied)}"
    await source.query(setup, timeout=_STATEMENT_SECONDS)
    payload = struct.pack("<IHI", _FIRST_POSITION, _NON_BLOCK, _SERVER_ID)
    try:
        await source.stream(_COM_BINLOG_DUMP, payload, lambda _first: False, timeout=_STATEMENT_SECONDS)
    except StatementError as error:
        if error.errno != _CANNOT_SERVE:
            raise
        return error.text
    finally:
        source.abort()
    return ""


async def dump_transactions(
    connection: Connection,
    request: DumpRequest,
    wanted: TransactionSet,
    write: Callable[[bytes], object],
    *,
    max_bytes: int,
    timeout: float,
) -> DumpResult:
    """Stream the wanted transactions to ``write`` as a binary log file. Raises MySQLError or DumpError.

    The account needs REPLICATION SLAVE. The connection cannot be used afterwards.
    """
    _, (row,) = await connection.query(
        f"{request.setup}; SELECT UNIX_TIMESTAMP(NOW(3)) AS now", timeout=_STATEMENT_SECONDS
    )
    clock_offset = time.time() - float(row["now"])
    copier, failures = TransactionCopier(wanted, write, max_bytes), list[str]()

    def consume(packet: bytes) -> bool:
        try:
            copier.feed(packet[1:])
        except TooLargeError:
            failures.append(f"the transactions are larger than {max_bytes >> 20} MiB")
        except OSError as error:
            failures.append(f"the file cannot be written: {error.strerror}")
        return not failures

    await connection.stream(request.command, request.payload, consume, timeout=timeout)
    if failures or not copier.is_complete:
        raise DumpError(failures[0] if failures else "some of the transactions are not in the binary logs")
    return DumpResult(
        count=copier.count,
        last_written_at=copier.last_timestamp + clock_offset,
        share_a_connection=copier.clients.share_a_connection,
        commit_groups=copier.clients.commit_groups,
        start=copier.start,
        tables=tuple(map(str, sorted(copier.tables))),
        created_tables=frozenset(copier.created_tables),
    )


async def dump_tail(
    connection: Connection, start: BinlogCoordinates, *, mariadb: bool, max_bytes: int, timeout: float
) -> list[bytes]:
    """Return every event from ``start`` to the end of the logs. Raises MySQLError or DumpError.

    Unlike a dump by GTID, this skips nothing. The connection cannot be used afterwards.
    """
    await connection.query(_MARIADB_SETUP if mariadb else _MYSQL_SETUP, timeout=_STATEMENT_SECONDS)
    events, size = list[bytes](), 0

    def consume(packet: bytes) -> bool:
        nonlocal size
        events.append(packet[1:])
        size += len(packet)
        return size <= max_bytes

    payload = struct.pack("<IHI", start.log_pos, _NON_BLOCK, _SERVER_ID) + start.log_file.encode()
    await connection.stream(_COM_BINLOG_DUMP, payload, consume, timeout=timeout)
    if size > max_bytes:
        raise DumpError(f"the transactions are larger than {max_bytes >> 20} MiB")
    return events
