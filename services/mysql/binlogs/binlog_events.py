"""Extracts selected transactions from a stream of binary log events and writes them as a binary log file."""

from __future__ import annotations

import re
import struct
import uuid
from collections.abc import Callable

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.row_changes import TableName
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_clients import ClientTracker
from services.mysql.binlogs.row_events import has_checksum
from services.mysql.binlogs.row_images import Cursor, read_table_name

_MAGIC = b"\xfebin"
_HEADER = struct.Struct("<IBI")  # timestamp, type, server id
_END_POSITION, _BODY = 13, 19
_QUERY, _ROTATE, _TABLE_MAP = 2, 4, 19
_FORMAT, _GTID, _ANONYMOUS_GTID, _TAGGED_GTID, _MARIADB_GTID = 15, 33, 34, 42, 162
_OUTSIDE_TRANSACTIONS = frozenset({3, 4, 27, 35, 41, 161, 163, 164})
"""Event types: stop, rotate, heartbeats, a file's initial GTID state, checkpoints and start of encryption."""
_NAME = r"(`[^`]+`|[\w$]+)"
_CREATE_TABLE = re.compile(
    rf"\s*(?:/\*[^!M][^*]*\*/\s*)?CREATE\s+TABLE\s+(?!IF\s)(?:{_NAME}\.)?{_NAME}[\s(]", re.IGNORECASE
)
"""With IF NOT EXISTS, the statement is also logged for a table that already has rows."""
_MAX_STATEMENT_START = 1024


class TooLargeError(Exception):
    """The transactions exceed the size limit."""


class TransactionCopier:
    """Passes the events of the ``wanted`` transactions to ``write``, adding the binary log file headers."""

    def __init__(self, wanted: TransactionSet, write: Callable[[bytes], object], max_bytes: int) -> None:
        self.count = self.last_timestamp = 0
        self.clients = ClientTracker()
        self.tables: set[TableName] = set()
        """The tables of uncompressed row events."""
        self.created_tables: set[str] = set()
        """Each table, as ``schema.table``, that one of the transactions has certainly created."""
        self._wanted, self._write, self._bytes_left = wanted, write, max_bytes
        self._pending, self._format = _MAGIC, b""
        self._is_copying, self._file = False, ""
        self.start = NO_COORDINATES
        """Where the first wanted transaction begins."""
        self._last_gtids: dict[tuple[int, int], int] = {}

    @property
    def is_complete(self) -> bool:
        """Return whether the copy is complete. MariaDB GTIDs have gaps, so check only each origin's last."""
        if isinstance(self._wanted, GtidSet):
            return self.count >= self._wanted.count
        last = ",".join(
            f"{domain}-{server}-{number}" for (domain, server), number in self._last_gtids.items()
        )
        return MariadbGtidSet.parse(last).contains(self._wanted)  # type: ignore[arg-type]

    def feed(self, event: bytes) -> None:
        """Copy the event if it belongs to a wanted transaction. Raises TooLargeError."""
        timestamp, kind, server_id = _HEADER.unpack_from(event)
        if kind == _ROTATE:  # the one that begins a dump has no checksum
            self._file = event[_BODY + 8 : -4 if has_checksum(event) else None].decode(errors="replace")
        elif kind == _FORMAT:
            self._format, self._is_copying = event, False
        elif kind in (_GTID, _ANONYMOUS_GTID, _TAGGED_GTID, _MARIADB_GTID):
            self._is_copying = self._is_wanted(event, kind, server_id)
            if self._is_copying:
                if not self.count:
                    (end,) = struct.unpack_from("<I", event, _END_POSITION)
                    self.start = BinlogCoordinates(self._file, max(0, end - len(event)))
                self.count += 1
                self.clients.begin(event)
        if not self._is_copying or kind in _OUTSIDE_TRANSACTIONS:
            return
        self.clients.feed(event)
        if kind == _TABLE_MAP:
            self.tables.add(read_table_name(Cursor(event, _BODY + 8)))
        elif kind == _QUERY and (name := _created_table(event)):
            self.created_tables.add(name)
        self.last_timestamp = max(self.last_timestamp, timestamp)
        data, self._pending, self._format = self._pending + self._format + event, b"", b""
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            raise TooLargeError
        self._write(data)

    def _is_wanted(self, event: bytes, kind: int, server_id: int) -> bool:
        if kind == _ANONYMOUS_GTID:
            return False
        if kind == _MARIADB_GTID:
            number, domain = struct.unpack_from("<QI", event, _BODY)
            is_wanted = self._wanted.contains(
                MariadbGtidSet.parse(f"{domain}-{server_id}-{number}..{number}")
            )
            if is_wanted:
                self._last_gtids[domain, server_id] = max(
                    number, self._last_gtids.get((domain, server_id), 0)
                )
            return is_wanted
        if kind == _TAGGED_GTID:
            return self._wanted.contains(GtidSet.parse(_parse_tagged_gtid(event)))
        origin, number = struct.unpack_from("<16sQ", event, _BODY + 1)
        return self._wanted.contains(GtidSet.parse(f"{origin.hex()}:{number}"))


def _created_table(event: bytes) -> str:
    """Return the table that a query event creates, or "" for any other or unusual statement."""
    schema_bytes, _, status_bytes = struct.unpack_from("<BHH", event, _BODY + 8)
    start = _BODY + 13 + status_bytes
    text = event[start + schema_bytes + 1 :][:_MAX_STATEMENT_START].decode(errors="replace")
    if (match := _CREATE_TABLE.match(text)) is None:
        return ""
    schema = match[1] or event[start : start + schema_bytes].decode(errors="replace")
    return f"{schema.strip('`')}.{match[2].strip('`')}"


def _parse_tagged_gtid(event: bytes) -> str:
    """Parse the GTID of an event in the MySQL 8.3 serialization format, in which each field has an ID."""
    position = _BODY

    def read_integer() -> int:
        nonlocal position
        first = event[position]
        size = (~first & (first + 1)).bit_length()  # trailing 1 bits give the number of extra bytes
        value = int.from_bytes(event[position : position + size], "little") >> min(size, 8)
        position += size
        return value

    for _ in ("version", "size", "last required field", "id", "flags", "id"):
        read_integer()
    origin = bytes(read_integer() for _ in range(16))
    _, number, _, length = read_integer(), read_integer() >> 1, read_integer(), read_integer()
    return f"{origin.hex()}:{event[position : position + length].decode()}:{number}"


def encode_gtids(gtids: GtidSet) -> bytes:
    """Encode a GTID set for COM_BINLOG_DUMP_GTID. The tagged format is used only if the set contains tags."""
    runs = gtids.intervals()
    has_tags = any(source.tag for source in runs)
    parts = [struct.pack("<Q", 1 << 56 | len(runs) << 8 | 1 if has_tags else len(runs))]
    for source, intervals in runs.items():
        tag = bytes([len(source.tag) << 1]) + source.tag.encode() if has_tags else b""
        parts += (uuid.UUID(source.uuid).bytes, tag, struct.pack("<Q", len(intervals)))
        parts += (struct.pack("<QQ", *interval) for interval in intervals)
    return b"".join(parts)
