"""Restarts servers whose process has exited, as systemd would."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from contextlib import suppress

from services.sandbox.errors import ServerFailedError
from services.sandbox.server import START_SECONDS, MySQLServer

STOPPED_FILE = "stopped"
"""A server is not restarted while its directory contains a file with this name."""
_POLL_SECONDS = 0.05


class Supervisor:
    """Watches servers in background threads, from construction until ``stop`` is called."""

    def __init__(self, servers: Iterable[MySQLServer], *, delay_seconds: float) -> None:
        self._delay_seconds = delay_seconds
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._watch, args=(server,), daemon=True) for server in servers
        ]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(START_SECONDS)

    def _watch(self, server: MySQLServer) -> None:
        while not self._stopping.wait(_POLL_SECONDS):
            if server.is_running or self._stopping.wait(self._delay_seconds):
                continue
            if not (server.folder / STOPPED_FILE).exists():
                with suppress(ServerFailedError):  # the cause is in the server's error log
                    server.start()
