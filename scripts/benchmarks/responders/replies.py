"""Build a simulated server's reply from the reply of a real template server.

The template's names, addresses, ids and GTID sets are replaced with the simulated server's. A row about the
template's replica is repeated for each replica. As on a busy server, positions gain digits, logs rotate, and
the SQL thread's state changes. A reply is encoded again only if one of these values changes its length.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from scripts.benchmarks.responders.members import Cluster, Identity
from scripts.benchmarks.responders.packets import NULL, length
from scripts.benchmarks.responders.templates import Result, Template

_DUMP_PORT = 40000
_TRANSACTION, _POSITION, _UPTIME, _LAG, _FILE, _STATE = (b"\xfe%c" % letter for letter in b"TPULFS")
"""Placeholders for the changing values. No text contains these bytes."""
_MARKS = re.compile(b"(\xfe.)")
_LOG_FILE = re.compile(rb"^((?:binlog|relay)\.)\d{6}$")
_STATE_COLUMNS = ("Replica_SQL_Running_State", "Slave_SQL_Running_State")
_STATES = (
    *5 * [b"Replica has read all relay log; waiting for more updates"],
    b"Reading event from the relay log",
    b"Waiting for dependent transaction to commit",
)
"""With these, about 70 % of a replica's polls find the usual state, as under load."""
_FILE_TRANSACTIONS = 2000
_BEHIND = ("Seconds_Behind_Source", "Seconds_Behind_Master")
_TRANSACTION_BYTES = 300
_START = 1_000_000_000
_LONGEST_LAG = 9
_LOOPBACK = b"127.0.0.1"
"""The host of the template's source, as its replicas report it."""

Words = dict[bytes, bytes]
"""Maps each word of a template to its replacement for one server."""
_Cell = bytes | tuple[bytes, ...] | None
"""A cell of a row. In a tuple, every second element is a word to replace."""


def changing_values(seconds: float, per_second: float, lag: int, offset: int) -> dict[bytes, bytes]:
    """Return a server's changing values after ``seconds``. Clusters rotate their logs by their ``offset``."""
    done = int((seconds - lag) * per_second)
    file, in_file = divmod(_START + offset + done, _FILE_TRANSACTIONS)
    return {
        _TRANSACTION: b"%d" % (_START + done),
        _POSITION: b"%d" % ((in_file + 1) * _TRANSACTION_BYTES),
        _FILE: b"%06d" % file,
        _UPTIME: b"%d" % (_START // 100 + int(seconds)),
        _LAG: b"%d" % min(lag, _LONGEST_LAG),
        _STATE: _STATES[zlib.crc32(b"%f" % (seconds + offset)) % len(_STATES)],
    }


class Reply:
    """The bytes of a reply, and the offsets of its changing values."""

    __slots__ = ("_data", "_payloads", "_places", "is_poll")

    def __init__(self, payloads: Iterable[bytes | Sequence[bytes | None]], *, is_poll: bool) -> None:
        """Each packet is given as bytes or as the cells of a row."""
        self.is_poll = is_poll
        self._payloads = [one if isinstance(one, bytes) else _pieces(one) for one in payloads]
        self._data = bytearray()
        self._places: list[tuple[int, int, bytes]] = []

    def at(self, values: Mapping[bytes, bytes]) -> bytearray:
        """Return the reply with these values filled in. The next call reuses the buffer."""
        if not self._data or any(len(values[mark]) != end - start for start, end, mark in self._places):
            self._encode(values)
        data = self._data
        for start, end, mark in self._places:
            data[start:end] = values[mark]
        return data

    def _encode(self, values: Mapping[bytes, bytes]) -> None:
        data, self._places = bytearray(), []
        for number, payload in enumerate(self._payloads, 1):
            start = len(data)
            data += b"\0\0\0%c" % (number & 255)
            for piece in [payload] if isinstance(payload, bytes) else payload:
                if isinstance(piece, bytes):
                    data += piece
                    continue
                data += length(sum(len(values.get(part, part)) for part in piece))
                for part in piece:
                    if part in values:
                        self._places.append((len(data), len(data) + len(values[part]), part))
                    data += values.get(part, part)
            data[start : start + 3] = (len(data) - start - 4).to_bytes(3, "little")
        self._data = data


def _pieces(cells: Sequence[bytes | None]) -> bytes | list[bytes | list[bytes]]:
    """Encode a row, except its cells with placeholders, which are split at those."""
    pieces: list[bytes | list[bytes]] = []
    fixed = b""
    for cell in cells:
        if cell and _MARKS.search(cell):
            pieces += fixed, _MARKS.split(cell)
            fixed = b""
        else:
            fixed += bytes([NULL]) if cell is None else length(len(cell)) + cell
    return [*pieces, fixed] if pieces else fixed


@dataclass(frozen=True, slots=True)
class _Row:
    cells: tuple[_Cell, ...]
    is_of_replica: bool


class ReplyPattern:
    """A template's reply, split at the words that differ between servers."""

    def __init__(self, template: Template, results: Iterable[Result]) -> None:
        self._template = template
        self._executed = _executed(template.master)
        positions = {b"%d" % position: b"" for position in template.positions}
        self._positions = _whole_word_pattern(positions)
        self._words = _whole_word_pattern(_template_words(template))
        self._packets: list[bytes | _Row] = []
        for result in results:
            self._packets += [*result.head, *self._rows(result), *([result.end] if result.end else [])]

    def reply(self, words: Words, of_replicas: Sequence[Words], *, is_poll: bool) -> Reply:
        """Build one server's reply. A row about the template's replica is repeated for ``of_replicas``."""
        return Reply(self._payloads(words, of_replicas), is_poll=is_poll)

    def _payloads(
        self, words: Words, of_replicas: Sequence[Words]
    ) -> Iterator[bytes | Sequence[bytes | None]]:
        for packet in self._packets:
            if isinstance(packet, bytes):
                yield packet
            else:
                for mapping in of_replicas if packet.is_of_replica else (words,):
                    yield [
                        b"".join([mapping.get(part, part) for part in cell])
                        if isinstance(cell, tuple)
                        else cell
                        for cell in packet.cells
                    ]

    def _rows(self, result: Result) -> Iterator[_Row]:
        """Yield the rows, except those about replicas that only the template's master has."""
        template = self._template
        is_master = template.role == "master"
        replica = _whole_word_pattern(_of_replica(template, template.replica))
        others = [_whole_word_pattern(_of_replica(template, other)) for other in template.others]
        for row in result.rows:
            text = b"\0".join(cell for cell in row if cell)
            if not (is_master and any(other.search(text) for other in others)):
                cells = tuple(self._cells(row, result.columns))
                yield _Row(cells, is_master and replica.search(text) is not None)

    def _cells(self, row: Sequence[bytes | None], columns: Sequence[str]) -> Iterator[_Cell]:
        before: bytes | None = None
        for name, cell in zip(columns, row, strict=True):
            if not cell:
                yield cell
            elif before == b"Uptime":
                yield _UPTIME
            elif name in _BEHIND:
                yield _LAG
            elif name in _STATE_COLUMNS:
                yield _STATE
            elif log := _LOG_FILE.match(cell):
                yield log[1] + _FILE
            else:
                text = self._executed.sub(rb"\1" + _TRANSACTION, cell)
                parts = tuple(self._words.split(self._positions.sub(_POSITION, text)))
                yield parts if len(parts) > 1 else parts[0]
            before = cell


def words_of(template: Template, cluster: Cluster, server: Identity) -> tuple[Words, list[Words]]:
    """Return the replacements for a server, and for each replica that it lists."""
    own = _words(template.own, server) | {template.own.hostname.encode(): server.hostname.encode()}
    if server is not cluster.master:
        return own | _words(template.master, cluster.master) | {_LOOPBACK: cluster.master.host.encode()}, []
    return own, [
        own
        | _words(template.replica, replica)
        | {template.dumps[template.replica].encode(): f"{replica.host}:{_DUMP_PORT + number}".encode()}
        for number, replica in enumerate(cluster.replicas)
        if replica not in cluster.gone
    ]


def _words(template: Identity, server: Identity) -> Words:
    words = {
        template.host.encode(): server.host.encode(),
        template.uuid.encode(): server.uuid.encode(),
        b"%d" % template.server_id: b"%d" % server.server_id,
        b"%d" % template.port: b"%d" % server.port,
    }
    return {word: other for word, other in words.items() if word}


def _of_replica(template: Template, replica: Identity) -> Words:
    """Return the words that identify a master's rows about this replica."""
    return _words(replica, replica) | {template.dumps[replica].encode(): b""}


def _template_words(template: Template) -> Words:
    """Return all words that are replaced in a template's replies."""
    words = _words(template.own, template.own) | {template.own.hostname.encode(): b""}
    if template.role == "master":
        return words | _of_replica(template, template.replica)
    return words | _words(template.master, template.master) | {_LOOPBACK: b""}


def _whole_word_pattern(words: Iterable[bytes]) -> re.Pattern[bytes]:
    """Return a pattern that matches these words, unless they are part of a longer word or number."""
    longest_first = sorted(words, key=len, reverse=True)
    return re.compile(rb"(?<![\w.])(" + b"|".join(map(re.escape, longest_first)) + rb")(?!\w)")


def _executed(master: Identity) -> re.Pattern[bytes]:
    """Return a pattern for the master's last transaction number, in GTID sets of either flavour."""
    if master.uuid:
        return re.compile(rb"(%s:(?:\d+-)?)\d+" % master.uuid.encode())
    # The master wrote its first transaction under another server id.
    return re.compile(rb"(?:\b\d+-%d-\d+,)?(\b\d+-%d-)\d+" % (master.port, master.server_id))
