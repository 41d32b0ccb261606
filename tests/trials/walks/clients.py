"""The application of a walk. It also records whether lossless semi-sync covered each write."""

from __future__ import annotations

import time
from dataclasses import replace

import pymysql

from tests.trials.clients import Clients
from tests.trials.cluster import NO_TIMEOUT, Cluster
from tests.trials.evidence import Write
from tests.trials.walks.rows import UNLOGGED, WRITTEN, insert

_UNLOGGED_SHARE = 5


class WalkClients(Clients):
    def __init__(self, cluster: Cluster, *, writes_unlogged: bool) -> None:
        super().__init__(cluster)
        self.avoided: set[str] = set()
        """The replicas that the DBA has left writable. An application does not write to those."""
        self.barred: set[str] = set()
        """The servers that are being installed, and unrelated servers at a member's address."""
        self._writes_unlogged = writes_unlogged
        self._confirmed: dict[str, int | None] = {}

    def new_rows(self, count: int) -> list[int]:
        return [next(self._rows) for _ in range(count)]

    def record(self, server: str, rows: list[int], *, lossless: bool) -> None:
        """Add rows that another connection has committed."""
        now = time.monotonic()
        self._writes.update({row: Write(server, row, now, now, lossless) for row in rows})

    def _write(self, name: str, connection: pymysql.Connection) -> None:
        before = self._confirmed.pop(name, None)
        if name in self.avoided or name in self.barred:
            return
        row, sent = next(self._rows), time.monotonic()
        table = UNLOGGED if self._writes_unlogged and row % _UNLOGGED_SHARE == 0 else WRITTEN
        try:
            connection.query(insert(table, [row]))
        except pymysql.Error as error:
            if error.args and 1000 <= error.args[0] < 2000:  # refused by the server
                return
            raise
        write = self._writes[row] = Write(name, row, sent, time.monotonic())
        after = self._confirmed[name] = self._count_confirmed(connection)
        if table == WRITTEN and before is not None and after is not None and after > before:
            self._writes[row] = replace(write, lossless=True)

    def _count_confirmed(self, connection: pymysql.Connection) -> int | None:
        """Return the number of commits that replicas acknowledged, or None unless semi-sync is lossless."""
        to_dialect = self._cluster.dialect
        with connection.cursor() as cursor:
            cursor.execute(to_dialect("SELECT @@global.rpl_semi_sync_source_timeout"))
            timeout = cursor.fetchone()[0]
            cursor.execute(to_dialect("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_%'"))
            status = dict(cursor.fetchall())
        is_lossless = timeout >= NO_TIMEOUT and status[to_dialect("Rpl_semi_sync_source_status")] == "ON"
        return int(status[to_dialect("Rpl_semi_sync_source_yes_tx")]) if is_lossless else None
