"""A topology that is reset between tests, which is faster than starting a new one."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pymysql

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import server_directory

_CLEAN = (
    "SET SESSION sql_log_bin = 0",
    "SET GLOBAL super_read_only = 0",
    "SET GLOBAL read_only = 0",
    "SET GLOBAL general_log = OFF",
    "STOP REPLICA",
    "RESET REPLICA ALL",
    "DROP DATABASE IF EXISTS app",
)


def in_parallel(work: Callable[[MySQLServer], Any], servers: Iterable[MySQLServer]) -> list[Any]:
    with ThreadPoolExecutor(max_workers=8) as pool:
        return list(pool.map(work, servers))


class ReusableTopology:
    """A topology that the tests of a module share. It is reset for each test, or replaced if that fails."""

    def __init__(self, mysqld: Mysqld, spec: TopologySpec) -> None:
        self._mysqld = mysqld
        self._spec = spec
        self._topology: MySQLTopology | None = None

    def topology(self) -> MySQLTopology:
        """Return the topology in its initial state: all servers up, replicating, and with equal data."""
        if self._topology is not None:
            try:
                _reset(self._topology)
            except Exception as error:  # the last test may have left it in any state
                print(f"the topology could not be put back, making a new one: {error!r}")
                self.stop()
        if self._topology is None:
            made = MySQLTopology(self._mysqld, server_directory(), self._spec, die_with_parent=True)
            self._topology = made.start()
        return self._topology

    def stop(self) -> None:
        if self._topology is not None:
            self._topology.stop()
            self._topology = None


def _reset(topology: MySQLTopology) -> None:
    for server in topology.servers:
        if server.is_running:
            server.resume()
    in_parallel(lambda server: None if server.is_running else server.start(), topology.servers)
    in_parallel(lambda server: _clean(server, is_master=server is topology.master), topology.servers)
    in_parallel(lambda server: server.execute("RESET BINARY LOGS AND GTIDS"), topology.servers)
    for replica, source in topology.links():
        topology._replicate(replica, source)
    topology._await_replication()


def _clean(server: MySQLServer, *, is_master: bool) -> None:
    for statement in _kill_statements(server):
        with suppress(pymysql.MySQLError):  # the connection may be gone already
            server.execute(statement)
    server.execute(*_CLEAN)
    plugins = {row["Name"] for row in server.query("SHOW PLUGINS")}
    if "semisync_source.so" in (server.options.get("plugin-load-add") or ""):
        if "rpl_semi_sync_source" not in plugins:
            server.execute("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
        server.execute(
            "SET GLOBAL rpl_semi_sync_source_timeout = 18446744073709551615",
            "SET GLOBAL rpl_semi_sync_source_wait_point = AFTER_SYNC",
            "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 1",
            "SET GLOBAL rpl_semi_sync_source_wait_no_replica = ON",
            "SET GLOBAL rpl_semi_sync_source_enabled = OFF",
            f"SET GLOBAL rpl_semi_sync_source_enabled = {'ON' if is_master else 'OFF'}",
            "SET GLOBAL rpl_semi_sync_replica_enabled = ON",
        )


def _kill_statements(server: MySQLServer) -> list[str]:
    """Return a KILL for every other connection. Old dump threads would count as semi-sync clients."""
    rows = server.query(
        "SELECT ID AS id FROM information_schema.processlist WHERE ID <> CONNECTION_ID() "
        "AND USER NOT IN ('system user', 'event_scheduler')"
    )
    return [f"KILL {row['id']}" for row in rows]
