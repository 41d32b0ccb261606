"""Splits the rows of a binary log event into fields. It needs their lengths only, and decodes no value."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from services.model.row_changes import Image, TableName

_INTEGER_BYTES = {0xFC: 2, 0xFD: 3, 0xFE: 8}
_FIXED_BYTES = {1: 1, 2: 2, 3: 4, 8: 8, 9: 3, 10: 3, 13: 1, 14: 3}
"""By type: the integers, DATE and YEAR. The old temporal types are absent, as they can hide a precision."""
_FLOATS = {4: 4, 5: 8}
_TEMPORAL_BYTES = {17: 4, 18: 5, 19: 3}  # TIMESTAMP, DATETIME and TIME, without their fractions
_WITH_LENGTH = frozenset({242, 245, 252, 255})  # VECTOR, JSON, BLOB and GEOMETRY
_VARCHAR, _BIT, _DECIMAL, _ENUM, _SET, _STRING = 15, 16, 246, 247, 248, 254
_DIGIT_BYTES = (0, 1, 1, 2, 2, 3, 3, 4, 4)


class UnreadableEventError(Exception):
    """An event is damaged, or is of a kind that cannot be undone. The message says which."""


class Cursor:
    """Reads an event from front to back, and never beyond its end."""

    def __init__(self, data: bytes, position: int = 0) -> None:
        self._data, self._position = data, position

    @property
    def is_at_end(self) -> bool:
        return self._position >= len(self._data)

    def take(self, count: int) -> bytes:
        start, self._position = self._position, self._position + count
        if count < 0 or self._position > len(self._data):
            raise UnreadableEventError("an event is truncated")
        return self._data[start : self._position]

    def rest(self) -> bytes:
        return self.take(len(self._data) - self._position)

    def unsigned(self, count: int) -> int:
        return int.from_bytes(self.take(count), "little")

    def packed(self) -> int:
        """Read a length-encoded integer."""
        first = self.unsigned(1)
        return self.unsigned(_INTEGER_BYTES[first]) if first in _INTEGER_BYTES else first

    def bits(self, count: int) -> list[bool]:
        bitmap = self.unsigned((count + 7) // 8)
        return [bool(bitmap >> number & 1) for number in range(count)]


class _Column(NamedTuple):
    size: int
    has_length: bool = False
    """Whether ``size`` is that of a length, which precedes the value."""


def read_table_name(body: Cursor) -> TableName:
    schema, name = (body.take(body.unsigned(1) + 1)[:-1].decode(errors="replace") for _ in range(2))
    return TableName(schema, name)


class TableMap:
    """Parses a table map event, from its table id on. Raises UnreadableEventError."""

    def __init__(self, body: Cursor) -> None:
        self.id = body.unsigned(6)
        body.take(2)
        self.table = read_table_name(body)
        types = body.take(body.packed())
        metadata = Cursor(body.take(body.packed()))
        self.columns = tuple(self._column(kind, metadata) for kind in types)
        if not metadata.is_at_end or not self.columns:
            raise UnreadableEventError(f"the description of {self.table} is inconsistent")

    def _column(self, kind: int, metadata: Cursor) -> _Column:
        if kind in _FIXED_BYTES:
            return _Column(_FIXED_BYTES[kind])
        if kind in _FLOATS or kind in _TEMPORAL_BYTES or kind in _WITH_LENGTH:
            value = metadata.unsigned(1)
            if kind in _TEMPORAL_BYTES:
                return _Column(_TEMPORAL_BYTES[kind] + (value + 1) // 2)
            return _Column(value, kind in _WITH_LENGTH)
        if kind in (_VARCHAR, _BIT, _DECIMAL, _STRING):
            return _column_of_two_bytes(kind, *metadata.take(2))
        raise UnreadableEventError(f"{self.table} has a column of the unsupported type {kind}")


def _column_of_two_bytes(kind: int, first: int, second: int) -> _Column:
    if kind == _VARCHAR:
        return _Column(2 if second else 1, True)
    if kind == _BIT:
        return _Column(second + bool(first))
    if kind == _DECIMAL:  # nine digits take four bytes, on each side of the point
        return _Column(sum(digits // 9 * 4 + _DIGIT_BYTES[digits % 9] for digits in (first - second, second)))
    if first in (_ENUM, _SET):
        return _Column(second)
    return _Column(1 if first == _STRING else 2, True)  # a CHAR of over 255 bytes alters the first byte


def read_image(rows: Cursor, table: TableMap) -> Image:
    """Read one full row image. A field keeps its length prefix."""
    fields: list[bytes | None] = []
    for column, is_null in zip(table.columns, rows.bits(len(table.columns)), strict=True):
        field = None if is_null else rows.take(column.size)
        if field is not None and column.has_length:
            field += rows.take(int.from_bytes(field, "little"))
        fields.append(field)
    return tuple(fields)


def encode_image(image: Image) -> bytes:
    return encode_bits(field is None for field in image) + b"".join(filter(None, image))


def encode_bits(bits: Iterable[bool]) -> bytes:
    listed = list(bits)
    return sum(bit << number for number, bit in enumerate(listed)).to_bytes((len(listed) + 7) // 8, "little")


def encode_integer(value: int) -> bytes:
    """Return the length encoding of a number of columns."""
    return bytes([value]) if value < 251 else b"\xfc" + value.to_bytes(2, "little")
