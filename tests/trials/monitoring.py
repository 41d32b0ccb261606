"""Collects the evidence on monitoring: which servers the node finds, and whether its queries hold locks."""

from __future__ import annotations

import time
from contextlib import ExitStack, suppress

import pymysql
from pymysql.constants import ER

from tests.support.waiting import wait_until
from tests.trials.cluster import SETUP_SECONDS, Cluster
from tests.trials.console import Console
from tests.trials.evidence import Monitoring
from tests.trials.reader import BinlogReader

LABEL_QUERY = "SELECT CONCAT(prefix, @@server_id) FROM meta.label"
"""The node's ``DetectInstanceAliasQuery``."""
_DISCOVERY_SECONDS = 20
_DROP_SECONDS = 15  # a reader may be listed until the node has tried its address
_LOCK_SECONDS = 3
_IDLE_TRANSACTIONS = (
    "SELECT id FROM information_schema.innodb_trx JOIN information_schema.processlist"
    " ON id = trx_mysql_thread_id WHERE user = %s AND command = 'Sleep' AND time >= 1"
)


class MonitoringCheck:
    def __init__(self, cluster: Cluster, console: Console) -> None:
        self.evidence = Monitoring()
        self._cluster, self._console = cluster, console
        self._hostnames: set[str] = set()

    def discover(self, cleanup: ExitStack) -> None:
        """Give the node only the master's address, and afterwards those of the servers that it missed."""
        cluster, console = self._cluster, self._console
        cluster[cluster.master].execute(
            "CREATE DATABASE meta",
            "CREATE TABLE meta.label (id INT PRIMARY KEY, prefix VARCHAR(20))",
            "INSERT INTO meta.label VALUES (1, 'db')",
            f"GRANT SELECT ON meta.label TO {cluster.accounts.orchestray.user}",
        )
        cluster.catch_up(cluster.servers)
        self._hostnames = {host.address for host in cluster.hosts.values()}
        if kind := cluster.scenario.surroundings.reader:
            reader = BinlogReader(cluster, kind, cleanup)
            self._hostnames |= reader.hostnames
            reader.start()
        console.call("discover", cluster.master)
        with suppress(AssertionError):
            wait_until(lambda: not self._missing(), _DISCOVERY_SECONDS, margin=1)
        self.evidence.undiscovered = self._missing()
        console.discover()

    def _missing(self) -> list[str]:
        listed = self._console.instances()
        return [name for name, server in self._cluster.servers.items() if str(server.key) not in listed]

    def check_phantom_servers(self) -> None:
        servers = {str(server.key) for server in self._cluster.servers.values()}

        def strangers() -> set[str]:
            listed = self._console.instances().keys() - servers
            return {key for key in listed if key.rpartition(":")[0] in self._hostnames}

        with suppress(AssertionError):
            wait_until(lambda: not strangers(), 0 if self.evidence.strangers else _DROP_SECONDS, margin=1)
        self.evidence.strangers = sorted({*self.evidence.strangers, *strangers()})

    def check_locks(self) -> None:
        """Alter the table that the node has just read, and look for transactions that it has left open."""
        cluster = self._cluster

        def is_read() -> bool:
            listed = self._console.instances()
            return all(
                listed.get(str(server.key), {}).get("InstanceAlias") for server in cluster.servers.values()
            )

        wait_until(is_read, SETUP_SECONDS, "the node does not run DetectInstanceAliasQuery")
        time.sleep(1)  # a transaction counts once it has been idle for this long
        user = cluster.accounts.orchestray.user
        self.evidence.open_transactions = [
            name for name, server in cluster.servers.items() if server.query(_IDLE_TRANSACTIONS, (user,))
        ]
        try:
            cluster[cluster.master].execute(
                f"SET lock_wait_timeout = {_LOCK_SECONDS}", "ALTER TABLE meta.label ADD note INT"
            )
        except pymysql.OperationalError as error:
            if error.args[0] != ER.LOCK_WAIT_TIMEOUT:
                raise
            self.evidence.is_ddl_blocked = True
