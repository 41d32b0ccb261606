"""Impatient clients: each opens a connection, inserts one row, and gives up after 2 s.

One thread serves all of them with non-blocking sockets. Their account has no password, so that a login is a
single constant packet.
"""

from __future__ import annotations

import itertools
import selectors
import socket
import struct
import threading
import time
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from tests.support.hosts.namespaces import Namespace
from tests.trials.cluster import TABLES
from tests.trials.evidence import Write

USER = "crowd"
PATIENCE_SECONDS = 2
_FIRST_ROW = 10**9  # above the rows of the other clients
_SEARCHES_PER_SECOND = 10
_CAPABILITIES = 0x88201  # long password, protocol 4.1, secure connection, plugin authentication
_OK, _SWITCH_PLUGIN, _ERROR = 0x00, 0xFE, 0xFF
_QUERY, _QUIT = b"\x03", b"\x01"


def _packet(sequence: int, payload: bytes) -> bytes:
    return struct.pack("<I", len(payload) | sequence << 24) + payload


@dataclass(slots=True)
class _Client:
    row: int
    began: float
    untried: list[str]
    address: str = ""
    stream: socket.socket | None = None
    received: bytes = b""
    has_sent_insert: bool = False


class Crowd:
    """Clients that try ``addresses`` in turn. ``servers`` maps each ``server_id`` to the server's name."""

    def __init__(
        self, origin: Namespace, addresses: Sequence[str], servers: Mapping[int, str], *, is_mariadb: bool
    ) -> None:
        self.rate = 10
        self.writes: list[Write] = []
        self.last_commit = 0.0
        self.errors: Counter[str] = Counter()
        self._origin, self._addresses, self._servers = origin, list(addresses), servers
        plugin = "mysql_native_password" if is_mariadb else "caching_sha2_password"
        login = struct.pack("<IIB23x", _CAPABILITIES, 2**24, 33) + f"{USER}\0\0{plugin}\0".encode()
        self._login = _packet(1, login)
        self._rows, self._searches = itertools.count(_FIRST_ROW), itertools.cycle(addresses)
        self._writer = addresses[0]
        self._selector = selectors.DefaultSelector()
        self._clients: deque[_Client] = deque()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        with self._origin.inside():
            self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    @property
    def is_running(self) -> bool:
        return self._thread.is_alive()

    def _run(self) -> None:
        due = time.monotonic()
        with self._selector:
            while not self._stopped.is_set():
                for key, _ in self._selector.select(max(0, due - time.monotonic())):
                    self._read(key.data)
                now = time.monotonic()
                while self._clients and self._clients[0].began + PATIENCE_SECONDS <= now:
                    if (client := self._clients.popleft()).stream:
                        client.untried.clear()
                        self._fail(client, "timeout")
                due = max(due, now - 0.5)  # a starved thread must not turn the rate into one large burst
                while due <= now:
                    self._arrive(now)
                    due += 1 / self.rate
            for client in self._clients:
                self._close(client)

    def _arrive(self, now: float) -> None:
        """Start a client. Most try the last writer first, as drivers do, and the others any server."""
        row = next(self._rows)
        is_searching = row % max(1, self.rate // _SEARCHES_PER_SECOND) == 0
        first = self._addresses.index(next(self._searches) if is_searching else self._writer)
        client = _Client(row, now, self._addresses[first:] + self._addresses[:first])
        self._clients.append(client)
        self._connect(client)

    def _connect(self, client: _Client) -> None:
        client.address, client.received, client.has_sent_insert = client.untried.pop(0), b"", False
        client.stream = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        client.stream.connect_ex((client.address, 3306))  # a failure is reported by the first read
        self._selector.register(client.stream, selectors.EVENT_READ, client)

    def _read(self, client: _Client) -> None:
        try:
            data = client.stream.recv(4096)
            if not data:
                raise ConnectionResetError
            client.received += data
            if len(client.received) >= 4 + int.from_bytes(client.received[:3], "little"):
                packet, client.received = client.received, b""
                self._answer(client, packet[3], packet[4:])
        except BlockingIOError:
            pass
        except OSError as error:
            if client.has_sent_insert:  # the row may be committed
                client.untried.clear()
            self._fail(client, type(error).__name__)

    def _answer(self, client: _Client, sequence: int, payload: bytes) -> None:
        if payload[0] == _ERROR:
            self._quit(client)
            self._fail(client, f"error {int.from_bytes(payload[1:3], 'little')}")
        elif client.has_sent_insert:
            self.last_commit, self._writer = time.monotonic(), client.address
            self.writes.append(Write(self._servers[payload[2]], client.row, client.began, self.last_commit))
            self._quit(client)
            self._close(client)
        elif sequence == 0:
            client.stream.send(self._login)
        elif payload[0] == _SWITCH_PLUGIN:
            client.stream.send(_packet(sequence + 1, b""))
        elif payload[0] == _OK:
            # The reply then carries the server_id as its insert id, which names the server behind a proxy.
            insert = f"INSERT INTO {TABLES[0]} VALUES ({client.row} + 0 * LAST_INSERT_ID(@@server_id))"
            client.has_sent_insert = True
            client.stream.send(_packet(0, _QUERY + insert.encode()))

    def _quit(self, client: _Client) -> None:
        with suppress(OSError):
            client.stream.send(_packet(0, _QUIT) * client.has_sent_insert)

    def _fail(self, client: _Client, why: str) -> None:
        self.errors[why] += 1
        self._close(client)
        if client.untried:
            self._connect(client)
        else:
            self.writes.append(Write("", client.row, client.began, None))

    def _close(self, client: _Client) -> None:
        if client.stream:
            self._selector.unregister(client.stream)
            client.stream.close()
            client.stream = None
