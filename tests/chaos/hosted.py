"""A topology of MySQL servers, each on a host of its own."""

from __future__ import annotations

import dataclasses
import shutil
from dataclasses import dataclass
from pathlib import Path

from services.sandbox.accounts import account_statements
from services.sandbox.binaries import Mysqld
from services.sandbox.processes import Child, spawn
from services.sandbox.server import MySQLServer
from services.sandbox.template import copy_template
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.chaos.network import Host, Network
from tests.support.mysql.servers import StandaloneServer

_FIRST_PORT = 3301
_REBUILT_SERVER_ID_STEP = 100_000
_FAST: dict[str, str | None] = {
    # the page cache survives a killed process, and power failures are not simulated
    "innodb-flush-log-at-trx-commit": "2",
    "sync-binlog": "0",
}
_LOGGED: dict[str, str | None] = {"general-log": "ON", "log-output": "FILE"}
# Each killed master must be replaced. Without this option, failover is refused if a replica dies with it.
_KEPT_RELAY_LOG: dict[str, str | None] = {"sync-relay-log": "1"}


@dataclass(frozen=True, slots=True)
class _MysqldOnHost(Mysqld):
    command_prefix: tuple[str, ...] = ()

    def spawn(self, arguments: list[str], *, log: Path, directory: Path, die_with_parent: bool) -> Child:  # type: ignore[override]
        command = [*self.command_prefix, str(self.path), *arguments]
        return spawn(command, log=log, directory=directory, die_with_parent=die_with_parent)


def on_host(host: Host, mysqld: Mysqld) -> Mysqld:
    values = {field.name: getattr(mysqld, field.name) for field in dataclasses.fields(Mysqld)}
    return _MysqldOnHost(**values, command_prefix=host.command_prefix)


class HostedTopology(MySQLTopology):
    """A topology whose servers each run on their own host and write a general log for the checker."""

    def __init__(self, mysqld: Mysqld, folder: Path, spec: TopologySpec, network: Network) -> None:
        spec = dataclasses.replace(spec, options={**_FAST, **_LOGGED, **_KEPT_RELAY_LOG, **spec.options})
        super().__init__(mysqld, folder, spec, die_with_parent=True)
        names = ["master", *(f"replica{n}" for n in range(1, spec.servers))]
        self._rebuilt = 0
        self.hosts = {name: network.host(name) for name in names}
        self._ports = (
            {name: _FIRST_PORT + number for number, name in enumerate(names)} if network.can_cut else {}
        )

    def _make(self, name: str) -> MySQLServer:
        host = self.hosts[name]
        options = self._options(is_master=name == "master")
        server = MySQLServer(on_host(host, self._mysqld), self.folder / name, options, die_with_parent=True)
        server.host = host.address
        server.port = self._ports.get(name, server.port)
        with self._making:
            self._made.append(server)
        server.start()
        server.execute(*account_statements(self.accounts, self.flavour.grants))
        return server

    def rebuild(self, server: MySQLServer, source: MySQLServer) -> None:
        """Empty the server's data directory, and replicate everything from ``source``."""
        server.kill()
        self.configure(server, is_master=False)
        shutil.rmtree(server.data_directory)
        copy_template(self._mysqld, server.data_directory)
        self._rebuilt += 1  # a new server_id, because a replica skips events that carry its own
        server.options["server-id"] = str(server.port + _REBUILT_SERVER_ID_STEP * self._rebuilt)
        read_only = server.options.pop(self.flavour.read_only)
        server.options["skip-networking"] = None  # unreachable until it has its accounts and is read-only
        server.start()
        server.execute(*account_statements(self.accounts, self.flavour.grants))
        server.stop()
        del server.options["skip-networking"]
        server.options[self.flavour.read_only] = read_only
        server.start()
        server.execute("SET GLOBAL sync_relay_log = 0")  # a sync for each old event would take minutes
        self._replicate(server, source)
        caught_up = f"DO WAIT_FOR_EXECUTED_GTID_SET('{source.variable('gtid_executed')}', 60)"
        server.execute(caught_up, "SET GLOBAL sync_relay_log = 1", timeout_seconds=70)

    def configure(self, server: MySQLServer, *, is_master: bool) -> None:
        """Write the configuration for the server's next start."""
        if self.spec.semi_sync:
            server.options[self.flavour.semi_sync_source] = "ON" if is_master else "OFF"
        if is_master:
            server.options.pop(self.flavour.read_only, None)
        else:
            server.options[self.flavour.read_only] = "ON"
        server.write_configuration()


class HostedBackend(StandaloneServer):
    """The MySQL server that holds orchestray's store, on a host of its own."""

    def __init__(self, mysqld: Mysqld, folder: Path, host: Host, *, own_port: bool) -> None:
        super().__init__(on_host(host, mysqld), folder, dict(_FAST))
        self.host = host.address
        if own_port:
            self.port = _FIRST_PORT - 1
