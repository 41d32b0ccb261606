"""Parses MySQL text protocol replies to queries of one or more statements. Performs no I/O.

A polled server usually sends the same bytes as last time. An unchanged result is recognised without parsing,
and the previous row objects are reused. Values are strings, or None for NULL.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from functools import lru_cache

from services.model.value import Value

TextRow = dict[str, str | None]

PING = b"\x01\x00\x00\x00\x0e"
QUIT = b"\x01\x00\x00\x00\x01"
_QUERY = b"\x03"
_OK, _LOCAL_FILE, _END, _ERROR = 0x00, 0xFB, 0xFE, 0xFF
NULL = 0xFB
_LENGTHS = {0xFC: 2, 0xFD: 3, 0xFE: 8}
"""The size of a length-encoded integer, by its prefix byte. A smaller first byte is the value itself."""
_END_BYTES = 9
"""A packet that starts with `_END` is an EOF packet if it is shorter than this, and a row otherwise."""
_PACKET_MAX = 0xFFFFFF
"""A packet of this size is continued in the next packet."""
_REPLY_MAX = 256 * 2**20
_SHARED_ROW_BYTES = 256
_MORE_RESULTS = 0x0008
_NAME = 4
"""The index of the column name among the strings of a column definition."""


class MalformedError(Exception):
    """The reply does not conform to the MySQL protocol."""


class ErrorReply(Exception):  # noqa: N818 - named after the server's reply
    """The server rejected a statement. The remaining statements of the query were not run."""

    def __init__(self, errno: int, text: str) -> None:
        super().__init__(text)
        self.errno = errno
        self.text = text


class _IncompleteError(Exception):
    """More data must arrive before parsing can continue."""


class Result(Value, frozen=True):
    """The result of one statement. ``head`` holds the column definitions as received, ``body`` the remaining
    bytes, and ``ends`` the offset in ``body`` at which each row ends."""

    rows: list[TextRow]
    body: bytes
    head: bytes = b""
    names: tuple[str, ...] = ()
    has_next: bool = False
    ends: Sequence[int] = ()


def query_packet(sql: str) -> bytes:
    payload = _QUERY + sql.encode()
    return len(payload).to_bytes(3, "little") + b"\x00" + payload


class ReplyReader:
    """Parses one reply incrementally. ``known`` holds each statement's previous result, or None."""

    def __init__(self, known: Sequence[Result | None] = ()) -> None:
        self._known = known
        self._results: list[Result] = []
        self._data = b""
        self._begin = 0  # offset of the current result's head, or of its body once the head has been read
        self._at = 0  # offset of the next unread row
        self._head, self._names = b"", ()  # type: tuple[bytes, tuple[str, ...]]
        self._rows: list[TextRow] = []
        self._ends: list[int] = []

    def feed(self, data: bytes) -> list[Result] | None:
        """Add data, and return the results once all have arrived. Raises ErrorReply or MalformedError."""
        data = self._data = self._data + data if self._data else data
        if len(data) > _REPLY_MAX:
            raise MalformedError("the reply is too long")
        results, earlier = self._results, self._known
        while self._begin < len(data):
            known = earlier[len(results)] if len(results) < len(earlier) else None
            if known is not None and not self._head and _is_at(known, data, self._begin):
                result = known
                self._begin += len(result.head)
            else:
                try:
                    result = self._parse_result(known)
                except _IncompleteError:
                    return None
                except (IndexError, ValueError) as error:
                    raise MalformedError(str(error)) from None
            results.append(result)
            self._begin += len(result.body)
            if not result.has_next:
                return results
        return None

    def _parse_result(self, known: Result | None) -> Result:
        if not self._head:
            data, begin = self._data, self._begin
            first, after = _read_packet(data, begin)
            if first[0] == _ERROR:
                raise _parse_error(first)
            if first[0] == _OK:
                return Result([], data[begin:after], has_next=_has_next(first, _status_flags_offset(first)))
            if first[0] == _LOCAL_FILE:
                raise MalformedError("unexpected LOCAL INFILE request")
            if known is not None and known.head and data.startswith(known.head, begin):
                self._head, self._names = known.head, known.names
            else:
                for _ in range(read_int(first, 0)[0] + 1):  # column definitions and the EOF packet
                    _, after = _read_packet(data, after)
                self._head, self._names = _parse_columns(data[begin:after])
            self._at = self._begin = begin + len(self._head)
        similar = known if known is not None and known.head is self._head else None
        has_next = self._read_rows(similar)
        # Reuse the previous row objects even if the packet sequence numbers differ.
        rows = known.rows if known is not None and known.rows == self._rows else self._rows
        body, head, ends = self._data[self._begin : self._at], self._head, array("Q", self._ends)
        self._head, self._rows, self._ends = b"", [], []
        return Result(rows, body, head, self._names, has_next, ends)

    def _read_rows(self, known: Result | None) -> bool:
        """Read the rows, reusing unchanged ones from ``known``, and return whether another result follows."""
        while True:
            number = len(self._rows)
            if known is not None and number < len(known.ends):
                before = known.body[known.ends[number - 1] if number else 0 : known.ends[number]]
                if self._data.startswith(before, self._at):
                    self._add_row(known.rows[number], self._at + len(before))
                    continue
            packet, end = _read_packet(self._data, self._at)
            if packet[0] == _END and len(packet) < _END_BYTES:
                self._at = end
                return _has_next(packet, 3)
            if packet[0] == _ERROR:
                raise _parse_error(packet)
            is_shared = known is None and len(self._names) == 2 and len(packet) < _SHARED_ROW_BYTES
            self._add_row((_shared_row if is_shared else _parse_row)(self._names, packet), end)

    def _add_row(self, row: TextRow, end: int) -> None:
        self._rows.append(row)
        self._at = end
        self._ends.append(end - self._begin)


def _parse_row(names: tuple[str, ...], packet: bytes) -> TextRow:
    return dict(zip(names, _read_strings(packet, len(names)), strict=True))


_shared_row = lru_cache(maxsize=4096)(_parse_row)
"""Most servers have the same values of a hundred variables, whose rows would take 30 KiB for each server."""


def _is_at(known: Result, data: bytes, at: int) -> bool:
    return data.startswith(known.head, at) and data.startswith(known.body, at + len(known.head))


def _read_packet(data: bytes, at: int) -> tuple[bytes, int]:
    """Return the payload of the packet at the given offset, and the offset of the next packet."""
    body = at + 4
    if body > len(data):
        raise _IncompleteError
    length = data[at] | data[at + 1] << 8 | data[at + 2] << 16
    end = body + length
    if end > len(data):
        raise _IncompleteError
    payload = data[body:end]
    if length == _PACKET_MAX:
        rest, end = _read_packet(data, end)
        return payload + rest, end
    return payload, end


@lru_cache(maxsize=256)
def _parse_columns(head: bytes) -> tuple[bytes, tuple[str, ...]]:
    """Return a result's header and column names, cached so that servers of one version share the objects."""
    packet, at = _read_packet(head, 0)
    names = []
    for _ in range(read_int(packet, 0)[0]):
        packet, at = _read_packet(head, at)
        names.append(_read_strings(packet, _NAME + 1)[_NAME] or "")
    if _read_packet(head, at)[0][0] != _END:
        raise MalformedError("no EOF packet after the column definitions")
    return head, tuple(names)


def _read_strings(packet: bytes, count: int) -> list[str | None]:
    """Decode the first ``count`` length-encoded strings in a packet."""
    texts: list[str | None] = []
    at, size = 0, len(packet)
    for _ in range(count):
        length = packet[at]
        at += 1
        if length >= NULL:
            if length == NULL:
                texts.append(None)
                continue
            length, at = _read_multibyte_int(packet, at - 1)
        end = at + length
        if end > size:
            raise MalformedError("a string is longer than its packet")
        texts.append(packet[at:end].decode("utf-8", "replace"))
        at = end
    return texts


def _read_multibyte_int(packet: bytes, at: int) -> tuple[int, int]:
    size = _LENGTHS.get(packet[at])
    if size is None or at + 1 + size > len(packet):
        raise MalformedError("invalid length-encoded integer")
    return int.from_bytes(packet[at + 1 : at + 1 + size], "little"), at + 1 + size


def read_int(packet: bytes, at: int) -> tuple[int, int]:
    """Decode a length-encoded integer, and return it with the offset of the next byte."""
    return (packet[at], at + 1) if packet[at] < NULL else _read_multibyte_int(packet, at)


def _status_flags_offset(packet: bytes) -> int:
    return read_int(packet, read_int(packet, 1)[1])[1]


def _has_next(packet: bytes, at: int) -> bool:
    return bool((packet[at] | packet[at + 1] << 8) & _MORE_RESULTS)


def _parse_error(packet: bytes) -> ErrorReply:
    text = str(packet[3:], "utf-8", "replace")
    return ErrorReply(packet[1] | packet[2] << 8, text[6:] if text.startswith("#") else text)
