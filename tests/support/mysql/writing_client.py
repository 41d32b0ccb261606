"""Clients that keep writing during a failure, and record the acknowledged writes."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise

import pymysql

from services.sandbox.accounts import Account
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.support.mysql.servers import connect

TABLE = "CREATE TABLE app.acknowledged (id BIGINT PRIMARY KEY)"
_REPLY_SECONDS = 20.0
_PAUSE_SECONDS = 0.005


class WritingClient:
    """Writes to whichever server is writable. ``acknowledged`` maps each port to the rows committed there."""

    def __init__(
        self, servers: Sequence[MySQLServer], account: Account, *, pause_seconds: float = _PAUSE_SECONDS
    ) -> None:
        self.acknowledged: defaultdict[int, list[int]] = defaultdict(list)
        self.acknowledged_at: list[float] = []
        self._servers = list(servers)
        self._account = account
        self._pause_seconds = pause_seconds
        self._connections: dict[int, pymysql.Connection] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(_REPLY_SECONDS + 5)
        assert not self._thread.is_alive(), "the client hangs in a write"
        for connection in self._connections.values():
            with contextlib.suppress(pymysql.Error):
                connection.close()

    def missing_on(self, server: MySQLServer) -> set[int]:
        """Return the acknowledged rows that this server lacks."""
        rows = {row for written in list(self.acknowledged.values()) for row in list(written)}
        return rows - {int(row["id"]) for row in server.query("SELECT id FROM app.acknowledged")}

    @property
    def longest_gap(self) -> float:
        """Return the longest time between two acknowledged writes, in seconds."""
        times = list(self.acknowledged_at)
        return max((later - earlier for earlier, later in pairwise(times)), default=math.inf)

    def _run(self) -> None:
        row = turn = 0
        while not self._stop.is_set():
            row += 1  # never reused: a failed INSERT may have been committed
            server = self._servers[turn % len(self._servers)]
            if self._write(server, row):
                self.acknowledged[server.port].append(row)
                self.acknowledged_at.append(time.monotonic())
            else:
                turn += 1
            time.sleep(self._pause_seconds)

    def _write(self, server: MySQLServer, row: int) -> bool:
        try:
            if server.port not in self._connections:
                connection = connect(server, self._account, timeout_seconds=_REPLY_SECONDS)
                self._connections[server.port] = connection
            with self._connections[server.port].cursor() as cursor:
                cursor.execute("INSERT INTO app.acknowledged (id) VALUES (%s)", (row,))
        except pymysql.Error, OSError:
            self._connections.pop(server.port, None)
            return False
        return True


@contextlib.contextmanager
def writing(servers: Sequence[MySQLServer], account: Account) -> Iterator[WritingClient]:
    """Create the table on the first server, which must be the master, and write during the block."""
    servers[0].execute(TABLE)
    client = WritingClient(servers, account)
    client.start()
    try:
        yield client
    finally:
        client.stop()


class MasterWriter(threading.Thread):
    """Writes to the master until it fails. ``acknowledged`` lists the rows whose commit returned."""

    def __init__(self, topology: MySQLTopology) -> None:
        super().__init__(daemon=True)
        self._topology = topology
        self.acknowledged: list[int] = []

    def run(self) -> None:
        try:
            account = self._topology.accounts.application
            with connect(self._topology.master, account) as session, session.cursor() as cursor:
                for row in range(1, 1_000_000):
                    cursor.execute(f"INSERT INTO app.t VALUES ({row})")
                    self.acknowledged.append(row)
        except pymysql.MySQLError, OSError:
            return  # the master is dead
