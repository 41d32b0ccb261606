"""Endpoints without a working server: closed, unreachable or hung."""

from __future__ import annotations

import socket
import threading
import time
from contextlib import suppress

from services.host.ports import free_port
from services.model.keys import InstanceKey

_LOOPBACK = "127.0.0.1"
_FILLER_COUNT = 4


def closed_port() -> InstanceKey:
    """Return an address at which nothing listens."""
    return InstanceKey(_LOOPBACK, free_port())


def fill_backlog(listener: socket.socket) -> list[socket.socket]:
    """Fill a listener's backlog, so that the kernel drops new connection attempts as a firewall would.

    ``listener`` must have a backlog of 0. It stays full while the returned sockets are open.
    """
    fillers = [socket.socket() for _ in range(_FILLER_COUNT)]
    for filler in fillers:
        filler.setblocking(False)
        with suppress(BlockingIOError):
            filler.connect(listener.getsockname())
    return fillers


class Blackhole:
    """An endpoint that drops connection attempts, because its backlog is full."""

    def __init__(self) -> None:
        self._listener = socket.socket()
        self._listener.bind((_LOOPBACK, 0))
        self._listener.listen(0)
        self.key = InstanceKey(_LOOPBACK, self._listener.getsockname()[1])
        self._fillers = fill_backlog(self._listener)

    def close(self) -> None:
        for sock in (*self._fillers, self._listener):
            sock.close()


class Hung:
    """An endpoint that accepts connections but never replies. ``accepted_at`` lists their monotonic times."""

    def __init__(self) -> None:
        self.accepted_at: list[float] = []
        self._listener = socket.socket()
        self._listener.bind((_LOOPBACK, 0))
        self._listener.listen(64)
        self.key = InstanceKey(_LOOPBACK, self._listener.getsockname()[1])
        self._held: list[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                self.accepted_at.append(time.monotonic())
                self._held.append(connection)

    def close(self) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        for sock in (*self._held, self._listener):
            sock.close()
