"""Two MariaDB servers with statement-based replication in both directions, set up as documented."""

from __future__ import annotations

from typing import Any

from services.store.mysql import GUARD_TABLE
from services.store.schema import METADATA
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until

WITH_PAIR = "ORCHESTRAY_TEST_WITH_PAIR"
"""If this variable is set, ``statement_server`` is the first of a pair, which is compared after each test."""

OPTIONS = {
    "log-bin": "binlog",
    "binlog-format": "STATEMENT",
    "auto-increment-increment": "2",
    "log-warnings": "9",
}
UNSAFE = ("unsafe statement", "1592")
"""The texts by which a server's error log reports a statement that is unsafe for replication."""
_CAUGHT_UP_SECONDS = 20


class Pair:
    """An active-active pair. ``account`` and ``password`` work on both servers, so either can be used."""

    account, password = "backend", "the password of both"

    def __init__(self, stage: Stage) -> None:
        self.servers = tuple(
            stage.server({**OPTIONS, "gtid-domain-id": str(number), "auto-increment-offset": str(number)})
            for number in (1, 2)
        )
        self.first, self.second = self.servers
        for server in self.servers:
            server.execute(
                "SET SESSION sql_log_bin = 0",
                f"CREATE USER '{self.account}'@'%' IDENTIFIED BY '{self.password}'",
                f"GRANT ALL PRIVILEGES ON orchestray.* TO '{self.account}'@'%'",
                "CREATE USER 'haproxy'@'%'",
                "SET GLOBAL innodb_flush_log_at_trx_commit = 2",  # commits still survive a kill
                "SET GLOBAL sync_binlog = 0",
            )
        self.replicate(self.second, self.first)
        self.replicate(self.first, self.second)

    @staticmethod
    def replicate(replica: StandaloneServer, source: StandaloneServer) -> None:
        replica.execute(
            f"CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={source.port}, "
            f"MASTER_USER='{source.user}', MASTER_PASSWORD='{source.password}', "
            "MASTER_CONNECT_RETRY=1, MASTER_USE_GTID=slave_pos",
            "START SLAVE",
        )

    def other(self, server: StandaloneServer) -> StandaloneServer:
        return self.second if server is self.first else self.first

    @property
    def proxy_addresses(self) -> dict[str, str]:
        """Map the server addresses in the documented proxy configuration to those of this pair."""
        return {f"db-{n}.example.com:3306": str(server.key) for n, server in enumerate(self.servers, 1)}

    def replicates(self) -> bool:
        """Return whether replication is running in both directions."""
        return all(
            (status["Slave_IO_Running"], status["Slave_SQL_Running"]) == ("Yes", "Yes")
            for server in self.servers
            for status in server.query("SHOW SLAVE STATUS")
        )

    def await_caught_up(self) -> None:
        """Wait until each server has applied the other's writes."""
        for server in self.servers:
            domain = self.servers.index(server) + 1
            written = server.variable("gtid_binlog_state").split(",")
            own = [gtid for gtid in written if gtid.startswith(f"{domain}-{server.port}-")]
            if own:
                other = self.other(server)
                wait_until(
                    lambda other=other, gtid=own[0]: _has_applied(other, gtid),
                    _CAUGHT_UP_SECONDS,
                    lambda other=other: self.diagnostics(other),
                )

    def differences(self, database: str = "orchestray") -> list[str]:
        """Return the names of the tables whose rows differ between the servers."""
        self.await_caught_up()
        return [
            name
            for name in (*METADATA.tables, GUARD_TABLE)
            if len({repr(_rows(server, database, name)) for server in self.servers}) > 1
        ]

    def replication_errors(self) -> list[str]:
        """Return the logged warnings about unsafe statements, and the replication errors, of both servers."""
        found = []
        for server in self.servers:
            log = server.error_log.read_text(errors="replace").splitlines()
            found += [line for line in log if any(word in line.lower() for word in UNSAFE)]
            (status,) = server.query("SHOW SLAVE STATUS")
            found += [
                f"{name}: {status[name]}" for name in ("Last_SQL_Error", "Last_IO_Error") if status[name]
            ]
        return found

    @staticmethod
    def diagnostics(server: StandaloneServer) -> str:
        return f"{server.key}: {server.query('SHOW SLAVE STATUS')}\n{server.log_tail()}"


def _has_applied(server: StandaloneServer, gtid: str) -> bool:
    domain, _, number = gtid.split("-")
    return any(
        applied.startswith(f"{domain}-") and int(applied.rpartition("-")[2]) >= int(number)
        for applied in server.variable("gtid_slave_pos").split(",")
        if applied
    )


def _rows(server: StandaloneServer, database: str, table: str) -> list[dict[str, Any]]:
    if not server.query(
        "SELECT 1 FROM information_schema.tables WHERE table_schema = %s AND table_name = %s",
        (database, table),
    ):
        return []
    return sorted(server.query(f"SELECT * FROM {database}.{table}"), key=repr)
