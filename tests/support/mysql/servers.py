"""Start real servers for a test, and connect to them."""

from __future__ import annotations

import math
import secrets
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pymysql
import pytest
from pymysql.cursors import DictCursor

from services.sandbox.accounts import Account
from services.sandbox.binaries import Mysqld, cache_directory, find_mariadbd
from services.sandbox.server import MySQLServer, Options
from services.sandbox.template import copy_template
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import remove_folders_of_killed_runs, server_directory
from tests.support.waiting import wait_until


class Stage:
    """Starts the servers of a test, stops them afterwards, and provides their error logs for a failure."""

    def __init__(self, mysqld: Mysqld) -> None:
        self._mysqld = mysqld
        self._logs: list[Callable[[], str]] = []
        self._cleanups = ExitStack()

    def topology(self, spec: TopologySpec) -> MySQLTopology:
        topology = MySQLTopology(self._mysqld, server_directory(), spec, die_with_parent=True)
        self._logs.append(topology.error_logs)
        self._cleanups.callback(topology.stop)
        return topology.start()

    def server(self, options: Options | None = None) -> StandaloneServer:
        folder = server_directory()
        self._cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        server = StandaloneServer(self._mysqld, folder / "server", options)
        self._logs.append(lambda: f"--- {server.key}\n{server.log_tail()}")
        self._cleanups.callback(server.destroy)
        return server.set_up()

    def error_logs(self) -> str:
        return "\n".join(log() for log in self._logs)

    def clear(self) -> None:
        """Stop all servers, even if stopping one of them fails."""
        self._cleanups.close()


def connect(
    server: MySQLServer, account: Account, *, timeout_seconds: float = 10
) -> pymysql.connections.Connection[DictCursor]:
    """Open a TCP connection with autocommit. The caller must close it, for example by using ``with``."""
    return pymysql.connect(
        host=server.host,
        port=server.port,
        user=account.user,
        password=account.password,
        autocommit=True,
        ssl_disabled=True,  # takes 40 ms otherwise
        cursorclass=DictCursor,
        connect_timeout=math.ceil(timeout_seconds),
        read_timeout=timeout_seconds,
        write_timeout=timeout_seconds,
    )


class StandaloneServer(MySQLServer):
    """A single server with a ``tester`` account that has all privileges over TCP, from any address."""

    user = "tester"

    def __init__(self, mysqld: Mysqld, folder: Path, options: Options | None = None) -> None:
        super().__init__(mysqld, folder, options, die_with_parent=True)
        self.password = secrets.token_urlsafe(12)

    @property
    def account(self) -> Account:
        return Account(self.user, self.password)

    def set_up(self) -> StandaloneServer:
        """Start the server for the first time, and create the ``tester`` account."""
        self.start()
        if "wsrep-new-cluster" in self.options:  # Galera accepts logins before it accepts statements
            wait_until(lambda: self.query("SHOW STATUS LIKE 'wsrep_ready'")[0]["Value"] == "ON", 20)
        self.execute(
            "SET SESSION sql_log_bin = 0",
            f"CREATE USER '{self.user}'@'%' IDENTIFIED BY '{self.password}'",
            f"GRANT ALL PRIVILEGES ON *.* TO '{self.user}'@'%' WITH GRANT OPTION",
        )
        return self

    def empty(self) -> None:
        """Kill the server and reset its data directory. Call ``set_up`` next."""
        self.kill()
        shutil.rmtree(self.data_directory)
        copy_template(self._mysqld, self.data_directory)

    def destroy(self) -> None:
        """Kill the server and remove its folder."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)


def mariadb_or_skip(version: str) -> Mysqld:
    """Return a MariaDB version that ``scripts/install-mariadb`` has unpacked."""
    path = cache_directory() / f"mariadb-{version}" / "bin" / "mariadbd"
    if not path.exists():
        pytest.skip(f"there is no MariaDB {version}: scripts/install-mariadb {version}")
    remove_folders_of_killed_runs()
    return find_mariadbd(version)
