"""The servers of a trial, each on its own host, set up and read through their sockets as a DBA would."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pymysql

from services.sandbox.accounts import Account, Accounts, account_statements
from services.sandbox.binaries import Mysqld
from services.sandbox.flavours import MARIADB
from tests.chaos.hosted import on_host
from tests.chaos.network import Host, Network
from tests.support.hosts.namespaces import Namespace
from tests.support.waiting import wait_until
from tests.trials.evidence import State
from tests.trials.scenario import MASTER, NODE, Condition, Scenario
from tests.trials.server_settings import TrialServer, option_of, ordinary_session

SETUP_SECONDS = 40
TABLES = ("app.even", "app.odd")
"""Clients write to both. A filtered replica ignores the second."""
_PORT = 3306
_REPLY_SECONDS = 300  # longer than a trial: a client must notice a late acknowledgement
NO_TIMEOUT = 2**32 - 1
_DEFAULT_TIMEOUT = 10_000
SMALL_MYSQL = {
    "loose-innodb-redo-log-capacity": "32M",
    "loose-innodb-doublewrite-pages": "4",  # SIGKILL can tear a page, so the buffer must stay on
    "innodb-use-native-aio": "OFF",
    "loose-innodb-log-writer-threads": "OFF",
    "innodb-buffer-pool-size": "32M",
}


def namespace_of(host: Host) -> Namespace:
    return Namespace(Path(host.command_prefix[-1]).name, host.address)


class Cluster:
    def __init__(
        self, scenario: Scenario, mysqld: Mysqld, accounts: Accounts, network: Network, folder: Path
    ) -> None:
        self.scenario, self.accounts, self.folder = scenario, accounts, folder
        self.privileged_account = Account("owner", accounts.application.password)
        self.flavour = mysqld.flavour
        self.is_mariadb = scenario.flavour == "mariadb"
        self.layout = scenario.initial_layout()
        self.master, self.durability = self.layout.master, self.layout.durability
        self.servers: dict[str, TrialServer] = {}
        self.hosts: dict[str, Host] = {}
        self.program = mysqld
        """The binary that runs. It may be a copy of the binary that initialized the data directories."""
        self._mysqld, self._network = mysqld, network
        self._master_uuid = ""

    def __getitem__(self, name: str) -> TrialServer:
        return self.servers[name]

    @property
    def can_be_rebuilt(self) -> bool:
        return bool(self.scenario.policy)

    def name_of(self, address: str) -> str:
        return next((name for name, host in self.hosts.items() if host.address == address), address)

    def start(self, cleanup: ExitStack) -> None:
        for name in self.scenario.names:
            self.hosts[name] = self.add_host(name, cleanup)
            host = self._server_host(name)
            server = TrialServer(self._mysqld, self.folder / name, self._options(name), die_with_parent=True)
            server.use(on_host(host, self.program))
            server.host, server.port = host.address, _PORT
            server.configure(self.scenario)
            self.servers[name] = server
            cleanup.callback(server.kill)
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._first_start, self.servers))
        if not self.is_mariadb:
            self._master_uuid = self[MASTER].variable("server_uuid")
        for name, source in self.layout.sources.items():
            self.replicate(name, source)
        self.set_master(self.master)
        tables = (*TABLES, "app.conflict", "app.errant")
        self[self.master].execute(
            "CREATE DATABASE app",
            *(f"CREATE TABLE {table} (id BIGINT PRIMARY KEY)" for table in tables),
            "CREATE TABLE app.bulk (id BIGINT PRIMARY KEY, payload TEXT)",
        )
        self.catch_up(self.servers)

    def add_host(self, name: str, cleanup: ExitStack) -> Host:
        host = self._network.host(self._host_name(name))
        cleanup.callback(self._network.remove_host, host.name)
        return host

    def _server_host(self, name: str) -> Host:
        """Return the host as the server's process sees it."""
        return self.hosts[name]

    def connect(self, name: str, account: Account, origin: Host) -> pymysql.Connection:
        """Connect to a server over TCP from the host ``origin``."""
        with namespace_of(origin).inside():
            stream = socket.create_connection((self[name].host, _PORT), _REPLY_SECONDS)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = pymysql.connect(
            user=account.user,
            password=account.password,
            autocommit=True,
            init_command=ordinary_session(self.scenario),
            ssl_disabled=True,
            read_timeout=_REPLY_SECONDS,
            write_timeout=_REPLY_SECONDS,
            defer_connect=True,
        )
        connection.connect(stream)
        return connection

    def _options(self, name: str) -> dict[str, str | None]:
        scenario = self.scenario
        settings = {
            **self._source_settings(is_master=name == self.master),
            "rpl-semi-sync-replica-enabled": int(name in self.layout.acknowledging),
            "server-id": 1 + scenario.names.index(name),
            "sync-binlog": 1,
            "relay-log-recovery": int(scenario.relay_log_recovery),
            "performance-schema": int(scenario.performance_schema),
        }
        if not self.is_mariadb:
            settings |= {**SMALL_MYSQL, "rpl-semi-sync-source-wait-for-replica-count": scenario.wait_count}
        return {
            **self.flavour.semi_sync,
            **(self.flavour.healing_settings if self.can_be_rebuilt else {}),
            **{self.dialect(key): str(value) for key, value in settings.items()},
        }

    def _source_settings(self, *, is_master: bool) -> dict[str, int]:
        return {
            "rpl-semi-sync-source-timeout": NO_TIMEOUT if self.durability == "lossless" else _DEFAULT_TIMEOUT,
            "rpl-semi-sync-source-enabled": int(is_master and self.durability != "async"),
        }

    def _first_start(self, name: str) -> None:
        flavour = self.flavour
        grants = (*flavour.grants, *(flavour.healing_grants if self.can_be_rebuilt else ()))
        self[name].start()
        self[name].check_binlogs()
        self._create_accounts(name, grants, table=MARIADB.account_table)
        if self.scenario.privileged:
            account = self.privileged_account
            grant = f"GRANT ALL PRIVILEGES ON *.* TO {account.user} IDENTIFIED BY '{account.password}'"
            self[name].execute("SET sql_log_bin = 0", grant)
        if name != self.master:
            self.set_read_only(name, read_only=True)

    def _create_accounts(self, name: str, grants: Iterable[str], *, table: str = "") -> None:
        statements = account_statements(self.accounts, grants, self.flavour.reads, table=table)
        if self.scenario.tls:  # trials share a node, which by default uses TLS where it is required
            statements.append(f"ALTER USER {self.accounts.orchestray.user} REQUIRE SSL")
        self[name].execute(*statements)

    # Changes

    def dialect(self, text: str) -> str:
        """Translate MySQL's terms in the text into those of this flavour."""
        return self.flavour.to_dialect(text)

    def execute(self, name: str, *statements: str) -> None:
        self[name].execute(*map(self.dialect, statements))

    def set_read_only(self, name: str, *, read_only: bool) -> None:
        self[name].execute(f"SET GLOBAL {self.flavour.read_only.replace('-', '_')} = {int(read_only)}")

    def persist(self, name: str, option: str, value: int) -> None:
        """Change a setting at run time and for the next start."""
        can_persist = not self.is_mariadb and self.flavour.minimum_version >= (8, 0)
        self.execute(
            name, f"SET {'PERSIST' if can_persist else 'GLOBAL'} {option.replace('-', '_')} = {value}"
        )
        # MySQL can apply a persisted value after the IO thread has started, which then fails on a change.
        if not can_persist or option == "rpl-semi-sync-replica-enabled":
            self[name].options[self.dialect(option)] = str(value)

    def set_global(self, name: str, variable: str, value: str) -> None:
        """Change a variable at run time and in the option file."""
        literal = value if value.isdigit() else f"'{value}'"
        self[name].execute(f"SET GLOBAL {variable} = {literal}")
        self[name].options[option_of(variable)] = value

    def set_durability(self, durability: str) -> None:
        self.durability = durability
        for option, value in self._source_settings(is_master=True).items():
            self.persist(self.master, option, value)

    def set_master(self, master: str) -> None:
        """Update the option files, as configuration management would."""
        self.master = master
        for name, server in self.servers.items():
            server.options[self.flavour.read_only] = str(int(name != master))
            for option, value in self._source_settings(is_master=name == master).items():
                server.options[self.dialect(option)] = str(value)

    def use_one_option_file(self) -> None:
        for server in self.servers.values():
            server.options[self.flavour.read_only] = "1"
            for side in ("source", "replica"):
                server.options[self.dialect(f"rpl-semi-sync-{side}-enabled")] = "0"

    def end_faults(self) -> None:
        own = {host.name for host in self.hosts.values()}
        self._network.heal([pair for pair in self._network.cuts if own.intersection(pair)])
        for server in self.servers.values():
            if server.is_running:
                server.resume()

    def replicate(self, name: str, source: str) -> None:
        account = self.accounts.replication
        change = self.flavour.change_source.format(
            host=self[source].host, port=_PORT, user=account.user, password=account.password
        )
        if self.scenario.surroundings.stock_reconnect:
            change = re.sub(r", \w+_(CONNECT_RETRY|RETRY_COUNT) = \d+", "", change)
        self[name].execute(change, self.flavour.start_replica)
        self.wait_connected(name)

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        self._network.cut([(self._host_name(sender), self._host_name(other)) for sender, other in pairs])

    def heal(self, pairs: Iterable[tuple[str, str]]) -> None:
        self._network.heal([(self._host_name(sender), self._host_name(other)) for sender, other in pairs])

    def _host_name(self, name: str) -> str:
        return name if name == NODE else f"{self.folder.name}{name}"

    # Observations

    def running(self) -> list[str]:
        return [
            name
            for name, server in self.servers.items()
            if server.process and server.is_running and not server.process.is_paused
        ]

    def states(self) -> dict[str, State]:
        return {name: self.state(name) for name in self.running()}

    def state(self, name: str) -> State:
        try:
            values = self._read(name)
        except pymysql.OperationalError:  # fencing kills every client connection, including this one
            values = self._read(name)
        source, is_writable = self.name_of(values.get("source_host", "")), values["read_only"] in (0, "OFF")
        is_unpromoted = bool(source) and self.scenario.condition_of(name) is Condition.WRITABLE
        return State(
            source=source,
            writable=is_writable and not is_unpromoted,
            left_writable=is_writable and is_unpromoted,
            io_running=values.get("replica_io_running") == "Yes",
            sql_running=values.get("replica_sql_running") == "Yes",
            acknowledges=values["rpl_semi_sync_replica_enabled"] == 1,
            lossless=values["rpl_semi_sync_source_enabled"] == 1
            and values["rpl_semi_sync_source_wait_point"] == "AFTER_SYNC"
            and int(values["rpl_semi_sync_source_timeout"]) >= NO_TIMEOUT,
            delay=values.get("sql_delay", 0),
            received=self._received(values),
            error=values.get("last_io_error", "") + values.get("last_sql_error", ""),
        )

    def _read(self, name: str) -> dict[str, Any]:
        """Return the replica status and variables, keyed by their MySQL names in lower case."""
        variables = ["read_only", "gtid_binlog_state" if self.is_mariadb else "gtid_executed"]
        variables += [
            f"rpl_semi_sync_{suffix}"
            for suffix in ("replica_enabled", "source_enabled", "source_wait_point", "source_timeout")
        ]
        with self[name].root() as connection, connection.cursor() as cursor:
            cursor.execute(self.dialect("SHOW REPLICA STATUS"))
            values = dict(cursor.fetchone() or {})
            cursor.execute(
                self.dialect(
                    "SELECT " + ", ".join(f"@@global.{variable} AS {variable}" for variable in variables)
                )
            )
            values |= cursor.fetchone()
        return {
            key.lower().replace("master", "source").replace("slave", "replica"): value
            for key, value in values.items()
        }

    def _received(self, values: dict[str, Any]) -> int:
        if self.is_mariadb:
            pattern = rf"\b0-{self[MASTER].options['server-id']}-(\d+)"
            text = f"{values['gtid_binlog_state']},{values.get('gtid_io_pos')}"
        else:
            pattern = rf"{self._master_uuid}[\d:-]*[:-](\d+)"
            text = f"{values['gtid_executed']},{values.get('retrieved_gtid_set')}"
        return max(map(int, re.findall(pattern, text)), default=0)

    def rows(self, name: str, tables: Iterable[str] = TABLES) -> set[int]:
        query = " UNION ALL ".join(f"SELECT id FROM {table}" for table in tables)
        return {row["id"] for row in self[name].query(query)}

    def wait_connected(self, name: str) -> None:
        wait_until(lambda: self.state(name).io_running, SETUP_SECONDS, lambda: f"{name}: {self.state(name)}")

    def catch_up(self, names: Iterable[str]) -> None:
        position = self[self.master].variable("gtid_binlog_pos" if self.is_mariadb else "gtid_executed")
        function = "MASTER_GTID_WAIT" if self.is_mariadb else "WAIT_FOR_EXECUTED_GTID_SET"
        for name in set(names) - {self.master}:
            late = self[name].query(f"SELECT {function}(%s, 15) AS late", (position,))[0]["late"]
            assert late == 0, f"{name} does not catch up: {self.state(name)}"
