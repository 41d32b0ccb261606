"""One client beside each server tries to write all the time, so that a second writable server is noticed.

Each uses an unprivileged account over TCP from its server's own host, so no partition affects it.

A privileged application adds a second client beside each server. ``read_only`` does not stop that one, so it
writes only while the route names its server. So does the client of a replica that was left writable.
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
from tests.trials.route import Route
from tests.trials.scenario import Condition

_PAUSE_SECONDS = 0.08
_RECONNECT_SECONDS = 0.01
_READ_ONLY = (1290, 1836)


class Clients:
    """Times come from ``time.monotonic``. A thread that waits for a reply ends when its server does."""

    def __init__(self, cluster: Cluster) -> None:
        self.disconnects: list[tuple[str, float]] = []
        self.paused = False
        self._cluster = cluster
        self._route: Route | None = None
        self._admitted: dict[str, object] = {}
        self._last_privileged_write: dict[str, float] = {}
        self._writes: dict[int, Write] = {}
        self._rows = itertools.count(1)
        self._busy: set[tuple[str, bool]] = set()
        self._tables = {name: itertools.cycle(TABLES) for name in cluster.scenario.names}
        self._stopped = threading.Event()

    @property
    def writes(self) -> list[Write]:
        return list(self._writes.copy().values())

    @property
    def is_idle(self) -> bool:
        return self.paused or self._stopped.is_set()

    def start(self, route: Route | None = None) -> None:
        self._route = route
        for client in itertools.product(self._cluster.servers, {False, self._cluster.scenario.privileged}):
            threading.Thread(target=self._run, args=client, daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def pause(self) -> None:
        """Pause the clients, and wait until no write is in progress on the master."""
        self.paused = True
        wait_until(
            lambda: self._cluster.master not in dict(self._busy.copy()), SETUP_SECONDS, "a commit hangs"
        )

    @contextmanager
    def quiet(self) -> Iterator[None]:
        before = self.paused
        self.pause()
        yield
        self.paused = before

    def committing(self, since: float) -> set[str]:
        """Return the servers on which the application has committed a write that it sent since then."""
        if self._cluster.scenario.privileged:
            return {name for name, sent in self._last_privileged_write.copy().items() if sent >= since}
        return {
            write.server for write in self.writes if write.sent >= since and write.acknowledged is not None
        }

    def write_once(self, name: str) -> None:
        """Write one row in the background, because the commit may hang."""

        privileged = self._cluster.scenario.privileged

        def write() -> None:
            with suppress(pymysql.Error, OSError), self.connect(name, privileged=privileged) as connection:
                self._write_as(name, connection, privileged)

        threading.Thread(target=write, daemon=True).start()

    def connect(self, name: str, *, privileged: bool = False) -> pymysql.Connection:
        cluster = self._cluster
        account = cluster.privileged_account if privileged else cluster.accounts.application
        return cluster.connect(name, account, cluster.hosts[name])

    def _may_write(self, name: str, privileged: bool) -> bool:
        needs_route = privileged or self._cluster.scenario.condition_of(name) is Condition.WRITABLE
        return not needs_route or self._route.server == name

    def _is_admitted(self, name: str, connection: pymysql.Connection) -> bool:
        """Return whether the server has been writable since its start, as a proxy's health check requires."""
        process = self._cluster[name].process
        if self._admitted.get(name) is not process:
            with connection.cursor() as cursor:
                if not cursor.execute("SELECT 1 FROM DUAL WHERE @@global.read_only IN ('0', 'OFF')"):
                    return False
            self._admitted[name] = process
        return True

    def _run(self, name: str, privileged: bool) -> None:
        while not self._stopped.wait(_RECONNECT_SECONDS if privileged else _PAUSE_SECONDS):
            with suppress(pymysql.Error, OSError):
                if self._may_write(name, privileged):
                    with self.connect(name, privileged=privileged) as connection:
                        self._session(name, connection, privileged)

    def _session(self, name: str, connection: pymysql.Connection, privileged: bool) -> None:
        pause = 0 if privileged else _PAUSE_SECONDS
        while not self._stopped.wait(pause) and self._may_write(name, privileged):
            pause = _PAUSE_SECONDS
            self._busy.add((name, privileged))
            try:
                if not self.paused and (not privileged or self._is_admitted(name, connection)):
                    self._write_as(name, connection, privileged)
            except pymysql.Error, OSError:
                self.disconnects.append((name, time.monotonic()))
                return
            finally:
                self._busy.discard((name, privileged))

    def _write_as(self, name: str, connection: pymysql.Connection, privileged: bool) -> None:
        sent = time.monotonic()
        self._write(name, connection)
        if privileged:  # read_only never refuses it, so the write is committed
            self._last_privileged_write[name] = sent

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
