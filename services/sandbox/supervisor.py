"""Restarts servers whose process has ended, as systemd would, and does nothing else."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from contextlib import suppress

from services.sandbox.errors import ServerFailedError
from services.sandbox.server import START_SECONDS, MySQLServer

__all__ = ["STOPPED_FILE", "Supervisor"]

STOPPED_FILE = "stopped"
"""While a server's folder has a file of this name, the server is not restarted."""
_LOOK_SECONDS = 0.05


class Supervisor:
    """Runs from its construction until ``stop``."""

    def __init__(self, servers: Iterable[MySQLServer], *, delay_seconds: float) -> None:
        self._delay_seconds = delay_seconds
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._watch, args=(one,), daemon=True) for one in servers]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(START_SECONDS)

    def _watch(self, server: MySQLServer) -> None:
        while not self._stopping.wait(_LOOK_SECONDS):
            if server.is_running or self._stopping.wait(self._delay_seconds):
                continue
            if not (server.folder / STOPPED_FILE).exists():
                with suppress(ServerFailedError):  # its error log has the cause
                    server.start()
