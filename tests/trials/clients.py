"""One client beside each server tries to write all the time, so that a second writable server is noticed.

Each uses an unprivileged account over TCP from its server's own host, so no partition affects it.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pymysql

from tests.support.waiting import wait_until
from tests.trials.cluster import SETUP_SECONDS, TABLES, Cluster
from tests.trials.evidence import Write

_PAUSE_SECONDS = 0.08
_READ_ONLY = (1290, 1836)


class Clients:
    """Times come from ``time.monotonic``. A thread that waits for a reply ends when its server does."""

    def __init__(self, cluster: Cluster) -> None:
        self.disconnects: list[tuple[str, float]] = []
        self.paused = False
        self._cluster = cluster
        self._writes: dict[int, Write] = {}
        self._rows = itertools.count(1)
        self._busy: set[str] = set()
        self._tables = {name: itertools.cycle(TABLES) for name in cluster.scenario.names}
        self._stopped = threading.Event()

    @property
    def writes(self) -> list[Write]:
        return list(self._writes.copy().values())

    def start(self) -> None:
        for name in self._cluster.servers:
            threading.Thread(target=self._run, args=(name,), daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def pause(self) -> None:
        """Pause the clients, and wait until no write is in progress on the master."""
        self.paused = True
        wait_until(lambda: self._cluster.master not in self._busy, SETUP_SECONDS, "a commit hangs")

    @contextmanager
    def quiet(self) -> Iterator[None]:
        before = self.paused
        self.pause()
        yield
        self.paused = before

    def committing(self, since: float) -> set[str]:
        return {
            write.server for write in self.writes if write.sent >= since and write.acknowledged is not None
        }

    def write_once(self, name: str) -> None:
        """Write one row in the background, because the commit may hang."""

        def write() -> None:
            with suppress(pymysql.Error, OSError), self.connect(name) as connection:
                self._write(name, connection)

        threading.Thread(target=write, daemon=True).start()

    def connect(self, name: str) -> pymysql.Connection:
        cluster = self._cluster
        return cluster.connect(name, cluster.accounts.application, cluster.hosts[name])

    def _run(self, name: str) -> None:
        while not self._stopped.wait(_PAUSE_SECONDS):
            with suppress(pymysql.Error, OSError), self.connect(name) as connection:
                self._session(name, connection)

    def _session(self, name: str, connection: pymysql.Connection) -> None:
        while not self._stopped.wait(_PAUSE_SECONDS):
            self._busy.add(name)
            try:
                if not self.paused:
                    self._write(name, connection)
            except (pymysql.Error, OSError):
                self.disconnects.append((name, time.monotonic()))
                return
            finally:
                self._busy.discard(name)

    def _write(self, name: str, connection: pymysql.Connection) -> None:
        row, sent = next(self._rows), time.monotonic()
        self._writes[row] = Write(name, row, sent, None)
        try:
            connection.query(f"INSERT INTO {next(self._tables[name])} VALUES ({row})")
        except pymysql.Error as error:
            if error.args[0] not in _READ_ONLY:
                raise
            del self._writes[row]
        else:
            self._writes[row] = Write(name, row, sent, time.monotonic())
