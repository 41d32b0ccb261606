"""A real Group Replication group of three MySQL servers, as in an InnoDB Cluster."""

from __future__ import annotations

import secrets
import uuid

import pymysql

from services.host.ports import LOOPBACK, free_port
from services.model.gtid import GtidSet
from services.sandbox.binaries import Mysqld
from services.sandbox.server import Options
from tests.support.backends.clusters import JOIN_SECONDS, SIZE, SynchronousCluster
from tests.support.mysql.servers import StandaloneServer
from tests.support.waiting import wait_until

_READ_ONLY = "SELECT 1 FROM DUAL WHERE @@super_read_only"
_MEMBERS = "performance_schema.replication_group_members"
_OPTIONS: dict[str, str | None] = {
    "performance-schema": "ON",
    "plugin-load-add": "group_replication.so",
    "log-bin": "binlog",
    "innodb-flush-log-at-trx-commit": "2",  # safe here: tests kill processes, not hosts
    "sync-binlog": "0",
    "loose-group-replication-start-on-boot": "OFF",
    "loose-group-replication-recovery-get-public-key": "ON",
    "loose-group-replication-member-expel-timeout": "0",  # as docs/deploy/backend.md advises
}
_MULTI_PRIMARY: dict[str, str | None] = {
    "loose-group-replication-single-primary-mode": "OFF",
    "loose-group-replication-enforce-update-everywhere-checks": "ON",
}


_REJOIN_SECONDS = 25.0
"""The limit for rejoining the group, which normally takes 4 to 7 s."""


class GroupReplication(SynchronousCluster):
    """A replication group. With ``multi_primary``, every member accepts writes."""

    def __init__(self, mysqld: Mysqld, *, multi_primary: bool) -> None:
        self._ports = [free_port() for _ in range(SIZE)]
        self._name = str(uuid.uuid4())
        self._password = secrets.token_urlsafe(12)
        self._multi_primary = multi_primary
        super().__init__(mysqld)

    def _options(self, number: int) -> Options:
        return {
            **_OPTIONS,
            **(_MULTI_PRIMARY if self._multi_primary else {}),
            "loose-group-replication-group-name": self._name,
            "loose-group-replication-local-address": f"{LOOPBACK}:{self._ports[number]}",
            "loose-group-replication-group-seeds": ",".join(f"{LOOPBACK}:{port}" for port in self._ports),
        }

    def start(self) -> None:
        for server in self.servers:
            self._set_up(server)
        self._bootstrap(self.servers[0])

    def _set_up(self, server: StandaloneServer) -> None:
        """Start an empty server, and create the account and the channel that it needs to join."""
        server.set_up()
        server.execute(
            "SET SESSION sql_log_bin = 0",
            f"CREATE USER 'recovery'@'%' IDENTIFIED BY '{self._password}'",
            "GRANT REPLICATION SLAVE, CONNECTION_ADMIN, BACKUP_ADMIN, GROUP_REPLICATION_STREAM "
            "ON *.* TO 'recovery'@'%'",
            "RESET BINARY LOGS AND GTIDS",
            f"CHANGE REPLICATION SOURCE TO SOURCE_USER = 'recovery', SOURCE_PASSWORD = '{self._password}' "
            "FOR CHANNEL 'group_replication_recovery'",
            "SET PERSIST_ONLY super_read_only = ON",  # as docs/deploy/backend.md requires
        )

    def _bootstrap(self, first: StandaloneServer) -> None:
        """Bootstrap the group on ``first`` and join the other servers, which must not be in a group."""
        first.execute(
            "SET GLOBAL group_replication_bootstrap_group = ON",
            "START GROUP_REPLICATION",
            "SET GLOBAL group_replication_bootstrap_group = OFF",
            timeout_seconds=JOIN_SECONDS,
        )
        for server in self.servers:
            if server is not first:
                server.execute("START GROUP_REPLICATION", timeout_seconds=JOIN_SECONDS)
        self.wait_all_members()

    def rejoin(self, server: StandaloneServer) -> None:
        if not server.is_running:
            server.start()
        try:
            server.execute(
                "STOP GROUP_REPLICATION", "START GROUP_REPLICATION", timeout_seconds=_REJOIN_SECONDS
            )
            wait_until(lambda: self.is_member(server), _REJOIN_SECONDS, server.log_tail)
        except pymysql.MySQLError, OSError, AssertionError:
            self.recreate_group()

    def recreate_group(self) -> None:
        """Restart all servers and bootstrap the group again, since a lost majority can hang the plugin.

        With several primaries, each may have applied transactions that the others have only received, so none
        can join another. All servers except the most advanced are therefore emptied.
        """
        for server in self.servers:
            server.kill()
        for server in self.servers:
            server.start()
        first = max(self.servers, key=lambda server: GtidSet.parse(server.variable("gtid_executed")).count)
        for server in self.servers:
            if server is not first:
                server.empty()
                self._set_up(server)
        self._bootstrap(first)

    def is_member(self, server: StandaloneServer) -> bool:
        """Return whether the server is ONLINE and, if primary, also writable, which comes a moment later."""
        is_read_only_primary = self._member_column(server, "member_role") == "PRIMARY" and _rows(
            server, _READ_ONLY
        )
        return self._member_column(server, "member_state") == "ONLINE" and not is_read_only_primary

    def is_primary(self, server: StandaloneServer) -> bool:
        return self.is_member(server) and self._member_column(server, "member_role") == "PRIMARY"

    def members_seen_by(self, server: StandaloneServer) -> int:
        return len(_rows(server, f"SELECT 1 FROM {_MEMBERS} WHERE member_state = 'ONLINE'"))

    def _member_column(self, server: StandaloneServer, column: str) -> str:
        rows = _rows(server, f"SELECT {column} AS value FROM {_MEMBERS} WHERE member_id = @@server_uuid")
        return str(rows[0]["value"]) if rows else ""


def _rows(server: StandaloneServer, sql: str) -> list[dict[str, object]]:
    try:
        return server.query(sql)
    except pymysql.MySQLError, OSError:
        return []
