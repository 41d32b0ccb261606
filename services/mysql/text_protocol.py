"""Reads what a server sends in reply to a query of one or more statements. Pure.

A server that is polled mostly sends the same bytes again. Such a result is recognised as a whole and gives
the same rows, the same objects, as before. Values are texts, or None for NULL.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

__all__ = ["PING", "ErrorReply", "MalformedError", "ReplyReader", "Result", "TextRow", "query_packet"]

TextRow = dict[str, str | None]

PING = b"\x01\x00\x00\x00\x0e"
_QUERY = b"\x03"
_OK, _LOCAL_FILE, _END, _ERROR = 0x00, 0xFB, 0xFE, 0xFF
_NULL = 0xFB
_LENGTHS = {0xFC: 2, 0xFD: 3, 0xFE: 8}
"""How many bytes the length of a text has, by the byte before it; a smaller byte is the length itself."""
_END_BYTES = 9
"""A packet that begins with `_END` and is shorter ends the columns or the rows; a longer one is a row."""
_PACKET_MAX = 0xFFFFFF
"""The rest of the payload follows in another packet."""
_REPLY_MAX = 256 * 2**20
_MORE_RESULTS = 0x0008
_NAME = 4
"""Which of the texts that describe a column is its name."""


class MalformedError(Exception):
    """This is no reply of a MySQL server."""


class ErrorReply(Exception):  # noqa: N818 - the server's answer
    """The server has refused a statement. The remaining ones of the query were not run."""

    def __init__(self, errno: int, text: str) -> None:
        super().__init__(text)
        self.errno = errno
        self.text = text


class _IncompleteError(Exception):
    """The rest has not arrived yet."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one statement; ``raw`` is all of it as it arrived, ``head`` the part with the columns,
    and ``ends`` is where in it each row ends."""

    rows: list[TextRow]
    raw: bytes
    head: bytes = b""
    names: tuple[str, ...] = ()
    has_next: bool = False
    ends: Sequence[int] = ()


def query_packet(sql: str) -> bytes:
    payload = _QUERY + sql.encode()
    return len(payload).to_bytes(3, "little") + b"\x00" + payload


class ReplyReader:
    """Reads one reply while it arrives. ``known`` are earlier results of the same statements, or None."""

    def __init__(self, known: Sequence[Result | None] = ()) -> None:
        self._known = known
        self._results: list[Result] = []
        self._data = b""
        self._begin = 0  # of the current result
        self._at = 0  # what is read next
        self._head, self._names = b"", ()  # type: tuple[bytes, tuple[str, ...]]
        self._rows: list[TextRow] = []
        self._ends = array("Q")

    def feed(self, data: bytes) -> list[Result] | None:
        """The results, or None while some are missing. Raises ErrorReply or MalformedError."""
        self._data = self._data + data if self._data else data
        if len(self._data) > _REPLY_MAX:
            raise MalformedError("the reply is too long")
        while True:
            number = len(self._results)
            try:
                result = self._next(self._known[number] if number < len(self._known) else None)
            except _IncompleteError:
                return None
            except (IndexError, ValueError) as error:
                raise MalformedError(str(error)) from None
            self._results.append(result)
            self._begin = self._at = self._begin + len(result.raw)
            self._head, self._rows, self._ends = b"", [], array("Q")
            if not result.has_next:
                return self._results

    def _next(self, known: Result | None) -> Result:
        if not self._head:
            data, begin = self._data, self._begin
            if known is not None:
                if data.startswith(known.raw, begin):
                    return known
                if len(data) - begin < len(known.raw) and known.raw.startswith(data[begin:]):
                    raise _IncompleteError
            first, after = _packet(data, begin)
            if first[0] == _ERROR:
                raise _refusal(first)
            if first[0] == _OK:
                return Result([], data[begin:after], has_next=_has_next(first, _after_numbers(first)))
            if first[0] == _LOCAL_FILE:
                raise MalformedError("it requests a file")
            if known is not None and known.head and data.startswith(known.head, begin):
                self._head, self._names = known.head, known.names
            else:
                for _ in range(_number(first, 0)[0] + 1):  # the columns and their end
                    _, after = _packet(data, after)
                self._head, self._names = _columns(data[begin:after])
            self._at = begin + len(self._head)
        has_next = self._read_rows(known if known is not None and known.head is self._head else None)
        # Where only the numbers of packets differ, the rows are the same objects nevertheless.
        rows = known.rows if known is not None and known.rows == self._rows else self._rows
        raw = self._data[self._begin : self._at]
        return Result(rows, raw, self._head, self._names, has_next, self._ends)

    def _read_rows(self, known: Result | None) -> bool:
        """Read the rows up to their end. Returns whether another result follows. ``known`` has the same
        columns, and mostly the same rows but one."""
        while True:
            number = len(self._rows)
            if known is not None and number < len(known.ends):
                before = known.raw[known.ends[number - 1] if number else len(known.head) : known.ends[number]]
                if self._data.startswith(before, self._at):
                    self._add(known.rows[number], self._at + len(before))
                    continue
            packet, end = _packet(self._data, self._at)
            if packet[0] == _END and len(packet) < _END_BYTES:
                self._at = end
                return _has_next(packet, 3)
            if packet[0] == _ERROR:
                raise _refusal(packet)
            texts = _texts(packet, len(self._names))
            self._add(dict(zip(self._names, texts, strict=True)), end)

    def _add(self, row: TextRow, end: int) -> None:
        self._rows.append(row)
        self._at = end
        self._ends.append(end - self._begin)


def _packet(data: bytes, at: int) -> tuple[bytes, int]:
    """The payload of the packet there, and where the next one begins."""
    body = at + 4
    if body > len(data):
        raise _IncompleteError
    length = data[at] | data[at + 1] << 8 | data[at + 2] << 16
    end = body + length
    if end > len(data):
        raise _IncompleteError
    payload = data[body:end]
    if length == _PACKET_MAX:
        rest, end = _packet(data, end)
        return payload + rest, end
    return payload, end


@lru_cache(maxsize=256)
def _columns(head: bytes) -> tuple[bytes, tuple[str, ...]]:
    """The head of a result, and the names of its columns: one object each for all servers of a version."""
    packet, at = _packet(head, 0)
    names = []
    for _ in range(_number(packet, 0)[0]):
        packet, at = _packet(head, at)
        names.append(_texts(packet, _NAME + 1)[_NAME] or "")
    if _packet(head, at)[0][0] != _END:
        raise MalformedError("the columns do not end")
    return head, tuple(names)


def _texts(packet: bytes, count: int) -> list[str | None]:
    """The first ``count`` texts in a packet."""
    texts: list[str | None] = []
    at, size = 0, len(packet)
    decoded = packet.decode("latin-1")  # most texts are ASCII: slices of one text take half the time
    for _ in range(count):
        length = packet[at]
        at += 1
        if length >= _NULL:
            if length == _NULL:
                texts.append(None)
                continue
            length, at = _long(packet, at - 1)
        end = at + length
        if end > size:
            raise MalformedError("a text is longer than its packet")
        text = decoded[at:end]
        texts.append(text if text.isascii() else str(packet[at:end], "utf-8", "replace"))
        at = end
    return texts


def _long(packet: bytes, at: int) -> tuple[int, int]:
    size = _LENGTHS.get(packet[at])
    if size is None or at + 1 + size > len(packet):
        raise MalformedError("not a length")
    return int.from_bytes(packet[at + 1 : at + 1 + size], "little"), at + 1 + size


def _number(packet: bytes, at: int) -> tuple[int, int]:
    """A number with its length before it, and what follows."""
    return (packet[at], at + 1) if packet[at] < _NULL else _long(packet, at)


def _after_numbers(packet: bytes) -> int:
    """Where the status is in a packet that ends a statement without rows."""
    return _number(packet, _number(packet, 1)[1])[1]


def _has_next(packet: bytes, at: int) -> bool:
    return bool((packet[at] | packet[at + 1] << 8) & _MORE_RESULTS)


def _refusal(packet: bytes) -> ErrorReply:
    text = str(packet[3:], "utf-8", "replace")
    return ErrorReply(packet[1] | packet[2] << 8, text[6:] if text.startswith("#") else text)
