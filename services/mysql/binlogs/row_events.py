"""Parses the events of row-based transactions, and builds the BINLOG statements that undo them.

Such statements fire no trigger and convert no value, unlike generated SQL. Whatever is not positively known
to be a plain row change raises UnreadableEventError.
"""

from __future__ import annotations

import base64
import itertools
import struct
import uuid
import zlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from services.model.row_changes import COMPUTING_MODES, RowChange, TableName, Transaction
from services.mysql.binlogs.row_images import (
    Cursor,
    TableMap,
    UnreadableEventError,
    encode_bits,
    encode_image,
    encode_integer,
    read_image,
)

_HEADER = struct.Struct("<IBIIIH")  # timestamp, type, server id, size, end position, flags
_CHECKSUM_BYTES = 4
_QUERY, _ROTATE, _FORMAT, _XID, _TABLE_MAP, _GTID, _PAYLOAD, _MARIADB_GTID = 2, 4, 15, 16, 19, 33, 40, 162
_V1_ROWS, _V2_ROWS = (23, 24, 25), (30, 31, 32)  # insert, update, delete
_BETWEEN_TRANSACTIONS = frozenset({3, 27, 35, 41, 161, 163})
"""Event types: stop, heartbeats, a file's initial GTID state, and checkpoints."""
_COMMENTS = frozenset({29, 160})  # the original statement of row events
_STATEMENT = "is logged as a statement"
_REFUSED = {
    **dict.fromkeys((5, 13, 14, 17, 18), _STATEMENT),
    34: "has no GTID",
    38: "is a two-phase XA transaction",
    39: "has a partial JSON update (binlog_row_value_options)",
    42: "has a tagged GTID",
    164: "is in an encrypted binary log",
    **dict.fromkeys(range(165, 172), "has compressed events (log_bin_compress)"),
}
_PAYLOAD_END, _PAYLOAD_COMPRESSION = 0, 2
_ZSTD, _UNCOMPRESSED = 0, 255
_ENDS_STATEMENT, _NO_FOREIGN_KEY_CHECKS = 1, 2
_SQL_FOREIGN_KEYS = 16
"""From MySQL 9.6, this flag marks rows that were written without ``innodb_native_foreign_keys``."""
_EVENT_BYTES = 8192
"""An undo event takes further rows up to this size, as the servers' own events do."""


@dataclass(frozen=True, slots=True)
class ParsedLog:
    format_event: bytes
    transactions: tuple[Transaction, ...]


def has_checksum(event: bytes) -> bool:
    body, checksum = event[:-_CHECKSUM_BYTES], event[-_CHECKSUM_BYTES:]
    return len(body) >= _HEADER.size and zlib.crc32(body) == int.from_bytes(checksum, "little")


def parse_transactions(events: Iterable[bytes], *, max_rows: int, max_bytes: int) -> ParsedLog:
    """Parse whole transactions. Raises UnreadableEventError, also beyond the limits."""
    parser = _Parser(max_rows, max_bytes)
    for event in events:
        parser.feed(event)
    if parser.gtid:
        raise UnreadableEventError(f"the transaction {parser.gtid} is incomplete")
    return ParsedLog(parser.format_event, tuple(parser.transactions))


class _Parser:
    def __init__(self, max_rows: int, max_bytes: int) -> None:
        self.format_event, self.gtid = b"", ""
        self.transactions: list[Transaction] = []
        self._changes: list[RowChange] = []
        self._sql_modes = frozenset[str]()
        self._tables: dict[int, tuple[TableMap, bytes]] = {}
        self._max_rows, self._rows, self._max_bytes, self._bytes = max_rows, 0, max_bytes, 0

    def feed(self, event: bytes) -> None:
        _, kind, _, size, _, _ = _HEADER.unpack(Cursor(event).take(_HEADER.size))
        if kind == _ROTATE and not self.gtid and size == len(event):
            return  # the one that begins a dump has no checksum
        if kind == _FORMAT and not self.gtid and size == len(event):
            self.format_event = self.format_event or event  # a dump alters its header, but not its checksum
        elif size != len(event) or not has_checksum(event):
            raise UnreadableEventError("an event is damaged, or has no checksum (binlog_checksum)")
        else:
            self._parse(event[:-_CHECKSUM_BYTES])

    def _parse(self, event: bytes) -> None:
        kind, body = event[4], Cursor(event, _HEADER.size)
        self._bytes += len(event)
        if self._bytes > self._max_bytes:
            raise UnreadableEventError(f"the transactions are larger than {self._max_bytes >> 20} MiB")
        if kind in _REFUSED:
            raise self._refusal(_REFUSED[kind])
        if self.gtid:
            self._parse_within(kind, event, body)
        elif kind == _GTID:
            body.take(1)
            self.gtid = f"{uuid.UUID(bytes=body.take(16))}:{body.unsigned(8)}"
        elif kind == _MARIADB_GTID:
            number, domain = body.unsigned(8), body.unsigned(4)
            self.gtid = f"{domain}-{_HEADER.unpack_from(event)[2]}-{number}"
        elif kind not in _BETWEEN_TRANSACTIONS:
            raise UnreadableEventError(f"an event of type {kind} belongs to no transaction")

    def _parse_within(self, kind: int, event: bytes, body: Cursor) -> None:
        if kind == _TABLE_MAP:
            table = TableMap(body)
            self._tables[table.id] = table, event
        elif kind in (*_V1_ROWS, *_V2_ROWS):
            self._read_rows(kind, body)
        elif kind == _XID:
            self._end_transaction()
        elif kind == _QUERY:
            self._check_query(body)
        elif kind == _PAYLOAD:
            self._parse_payload(event)
        elif kind not in _COMMENTS:
            raise self._refusal(f"has an event of the unknown type {kind}")

    def _end_transaction(self) -> None:
        self.transactions.append(Transaction(self.gtid, tuple(self._changes)))
        self.gtid, self._changes, self._tables, self._sql_modes = "", [], {}, frozenset()

    def _parse_payload(self, event: bytes) -> None:
        inner = Cursor(decompress_payload(event, self._max_bytes - self._bytes + 1))
        while not inner.is_at_end:  # these have no checksums of their own
            header = inner.take(_HEADER.size)
            if header[4] == _PAYLOAD or not self.gtid:
                raise self._refusal("has a damaged compressed payload")
            self._parse(header + inner.take(_HEADER.unpack(header)[3] - _HEADER.size))

    def _check_query(self, body: Cursor) -> None:
        body.take(8)  # the thread and the duration
        schema_bytes, _, status_bytes = body.unsigned(1), body.take(2), body.unsigned(2)
        status, _, text = body.take(status_bytes), body.take(schema_bytes + 1), body.rest()
        if text == b"BEGIN" and status[0:6:5] == b"\0\1":  # the codes of the flags and of sql_mode
            mode = int.from_bytes(status[6:14], "little")
            self._sql_modes = frozenset(name for name, bit in COMPUTING_MODES.items() if mode & bit)
        if text == b"COMMIT" and not self._tables:
            self._end_transaction()
            return
        if text == b"COMMIT" or text.startswith(b"ROLLBACK"):
            raise self._refusal("may have changed a sequence, or a table of another engine such as MyISAM")
        if text != b"BEGIN" and not text.startswith(b"SAVEPOINT "):
            raise self._refusal(
                "is an XA transaction" if text.startswith(b"XA ") else f"is DDL, or {_STATEMENT}"
            )

    def _read_rows(self, kind: int, body: Cursor) -> None:
        table_id, flags = body.unsigned(6), body.unsigned(2)
        logs_cascades = kind in _V2_ROWS and bool(flags & _SQL_FOREIGN_KEYS)
        if kind in _V2_ROWS:
            body.take(body.unsigned(2) - 2)  # partition numbers, which an applier does not use
        if table_id not in self._tables:
            raise self._refusal("changes a table that it does not describe")
        table, table_map = self._tables[table_id]
        has_before, has_after = kind not in (_V1_ROWS[0], _V2_ROWS[0]), kind not in (_V1_ROWS[2], _V2_ROWS[2])
        count = body.packed()
        if count != len(table.columns) or not all(
            all(body.bits(count)) for _ in range(has_before + has_after)
        ):
            raise self._refusal(f"lacks some columns of {table.table} (binlog_row_image)")
        while not body.is_at_end:
            before, after = (read_image(body, table) if has else None for has in (has_before, has_after))
            self._changes.append(
                RowChange(table.table, table_map, before, after, logs_cascades, self._sql_modes)
            )
            self._rows += 1
            if self._rows > self._max_rows:
                raise UnreadableEventError(f"the transactions change more than {self._max_rows} rows")

    def _refusal(self, what: str) -> UnreadableEventError:
        return UnreadableEventError(
            f"{f'the transaction {self.gtid}' if self.gtid else 'a transaction'} {what}"
        )


def decompress_payload(event: bytes, max_bytes: int) -> bytes:
    """Return up to ``max_bytes`` of the events in a compressed transaction. Raises UnreadableEventError."""
    import zstandard  # most nodes never need it

    body, compression = Cursor(event, _HEADER.size), None
    while (field := body.packed()) != _PAYLOAD_END:  # each field of the header has a type and a length
        value = Cursor(body.take(body.packed()))
        compression = value.packed() if field == _PAYLOAD_COMPRESSION else compression
    if compression == _UNCOMPRESSED:
        return body.rest()[:max_bytes]
    if compression != _ZSTD:
        raise UnreadableEventError("a transaction is compressed with an unknown method")
    try:
        with zstandard.ZstdDecompressor().stream_reader(body.rest()) as reader:
            return reader.read(max_bytes)
    except zstandard.ZstdError:
        raise UnreadableEventError("a compressed transaction is damaged") from None


def undo_statements(
    log: ParsedLog, keyless: Collection[TableName], *, mariadb: bool, max_bytes: int
) -> tuple[str, list[str]]:
    """Return the statement that declares the format, and those that undo the rows, newest first.

    A statement exceeds ``max_bytes`` only if a single event does.
    """
    changes = [change for transaction in log.transactions for change in transaction.changes]
    kinds = _V1_ROWS if mariadb else _V2_ROWS
    packets: list[bytearray] = []
    for rows in _batches(reversed(changes), keyless):
        events = _with_checksum(rows[0].table_map) + _with_checksum(_inverse_event(rows, kinds))
        if not packets or (len(packets[-1]) + len(events)) * 4 // 3 > max_bytes:
            packets.append(bytearray())
        packets[-1] += events
    declaration = _binlog_statement(_with_checksum(log.format_event[:-_CHECKSUM_BYTES]))
    return declaration, list(map(_binlog_statement, packets))


def _batches(changes: Iterable[RowChange], keyless: Collection[TableName]) -> Iterator[Sequence[RowChange]]:
    """Group rows into events. MySQL applies an event of a keyless table in any order, so it gets one row."""

    def kind_of(change: RowChange) -> tuple[bytes, bool, bool]:
        return change.table_map, change.before is None, change.after is None

    for _, alike in itertools.groupby(changes, kind_of):
        batch, size = list[RowChange](), 0
        for change in alike:
            own = sum(len(field or b"") for field in (*(change.before or ()), *(change.after or ())))
            if batch and (size + own > _EVENT_BYTES or change.table in keyless):
                yield batch
                batch, size = [], 0
            batch.append(change)
            size += own
        yield batch


def _inverse_event(rows: Sequence[RowChange], kinds: tuple[int, int, int]) -> bytes:
    first, (insert, update, delete) = rows[0], kinds
    kind = insert if first.after is None else delete if first.before is None else update
    header, count = first.table_map[: _HEADER.size], len(first.before or first.after or ())
    # Without foreign key checks, an undo cascades nowhere, and the order of the tables does not matter.
    flags = struct.pack("<H", _ENDS_STATEMENT | _NO_FOREIGN_KEY_CHECKS)
    extra = struct.pack("<H", 2) if kinds is _V2_ROWS else b""
    columns = encode_integer(count) + encode_bits([True] * count) * (2 if kind == update else 1)
    images = (encode_image(image) for row in rows for image in (row.after, row.before) if image is not None)
    table_id = first.table_map[_HEADER.size : _HEADER.size + 6]
    return b"".join((header[:4], bytes([kind]), header[5:], table_id, flags, extra, columns, *images))


def _with_checksum(event: bytes) -> bytes:
    timestamp, kind, server_id, _, _, _ = _HEADER.unpack_from(event)
    sized = (
        _HEADER.pack(timestamp, kind, server_id, len(event) + _CHECKSUM_BYTES, 0, 0) + event[_HEADER.size :]
    )
    return sized + struct.pack("<I", zlib.crc32(sized))


def _binlog_statement(events: bytes | bytearray) -> str:
    return f"BINLOG '{base64.b64encode(events).decode()}'"
