"""The recommended setup on stock servers, each with a host name, and a host for the application."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pymysql

from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.supervisor import Supervisor
from tests.chaos.network import Host, Network
from tests.support.changes.healing import copy_hook
from tests.trials.brief import crowd
from tests.trials.brief.scenario import BriefScenario
from tests.trials.cluster import SMALL_MYSQL, Cluster
from tests.trials.evidence import State
from tests.trials.scenario import MASTER
from tests.trials.topologies.names import HostNames, HostsFile

APPLICATION = "app"
UNREACHABLE = (pymysql.Error, OSError)
_DOMAIN = "test"
_HOST_BLOCKED = 1129
_NEARLY_FULL = 130  # of the default 151 connections
_STOCK_MYSQL = {
    **SMALL_MYSQL,
    "event-scheduler": "ON",
    "performance-schema": "ON",
    "performance-schema-digests-size": "100",
    "performance-schema-events-stages-history-long-size": "100",
    "performance-schema-events-statements-history-long-size": "100",
    "performance-schema-events-transactions-history-long-size": "100",
    "performance-schema-events-waits-history-long-size": "100",
}
_OWN_NAME_AND_HOSTS = 'hostname "$1" && mount --bind "$2" /etc/hosts && shift 2 && exec "$@"'


class Progress(NamedTuple):
    """A replica's positions in the binary log of its source."""

    applied: tuple[str, int]
    received: tuple[str, int]

    def is_in_backlog_of(self, earlier: Progress) -> bool:
        """Return whether the SQL thread has advanced, but not yet applied what the replica had earlier."""
        return earlier.applied < self.applied < earlier.received


def node_settings(folder: Path, node: Host) -> dict[str, object]:
    """Return the recommended configuration. None restores a default that the other trials change."""
    hook = folder / f"rebuild-{node.name}"  # marks the time in which it copies
    (hook_folder := folder / f"hook-{node.name}").mkdir()
    (command,) = copy_hook(hook_folder, "../b*/*")
    mark = f"{shlex.quote(str(folder))}/copying-$ORC_REBUILD_HOST"
    hook.write_text(f"touch {mark}; {command}; status=$?; rm {mark}; exit $status\n")
    return {
        "DurabilityPolicy": "lossless",
        "RejoinPolicy": "rebuild",
        "RejoinByRewind": True,
        "CloseConnectionsAfterTakeover": True,
        "RecoveryPeriodBlockSeconds": 60,
        "HAProxyAgentAddress": f"{node.address}:3307",
        "ClusterSettings": {
            "alias~=continue": {"OnLastReplicaLost": "continue"},
            "alias~=mariadb": {"RebuildProcesses": [f"sh {hook}"]},
        },
        "InstancePollSeconds": None,
        "MySQLHostnameResolveMethod": None,
        "RecoverIntermediateMasterClusterFilters": None,
    }


def _open_files(pid: int) -> list[Path]:
    try:
        return list(Path(f"/proc/{pid}/fd").iterdir())
    except OSError:  # the process has exited
        return []


class BriefSite(Cluster):
    """Each server has an /etc/hosts of its own, so that a name can fail to resolve on some of them."""

    def __init__(
        self,
        brief: BriefScenario,
        mysqld: Mysqld,
        accounts: Accounts,
        network: Network,
        folder: Path,
        names: HostNames,
    ) -> None:
        super().__init__(brief.cluster, mysqld, accounts, network, folder)
        self.brief = brief
        self.alias = f"{brief.last_replica}-{brief.flavour}-{folder.name}"
        self.hosts_files: dict[str, HostsFile] = {}
        self._names = names
        self._is_cloning: dict[str, bool] = {}

    def set_up(self, cleanup: ExitStack, node: Host) -> None:
        self.node_host = node
        for name in self.scenario.names:
            self.hosts_files[name] = HostsFile(self.folder / f"{name}.hosts", "127.0.0.1 localhost\n")
            self.hosts_files[name].add(f"{node.name}.{_DOMAIN}", node.address)
        self.application_host = self.add_host(APPLICATION, cleanup)
        self.start(cleanup)
        plugin = "" if self.is_mariadb else " IDENTIFIED WITH caching_sha2_password BY ''"
        self[MASTER].execute(
            f"CREATE USER {crowd.USER}",
            f"GRANT INSERT ON app.* TO {crowd.USER}",
            f"CREATE USER haproxy{plugin}",
        )
        self.catch_up(self.servers)
        cleanup.callback(Supervisor(self.servers.values(), delay_seconds=0.5).stop)

    def add_host(self, name: str, cleanup: ExitStack) -> Host:
        """Add a host with a name. The host cache counts errors only for an address that resolves."""
        host = super().add_host(name, cleanup)
        for file in (self._names, *self.hosts_files.values()):
            file.add(self.domain_name(name), host.address)
        return host

    def domain_name(self, name: str) -> str:
        return f"{self._host_name(name)}.{_DOMAIN}"

    def name_of(self, address: str) -> str:
        return next((name for name in self.hosts if self.domain_name(name) == address), address)

    def _server_host(self, name: str) -> Host:
        host, file = self.hosts[name], str(self.hosts_files[name].path)
        private = ("unshare", "--mount", "--uts", "sh", "-c", _OWN_NAME_AND_HOSTS, "sh")
        prefix = (*host.command_prefix, *private, self.domain_name(name), file)
        return replace(host, address=self.domain_name(name), command_prefix=prefix)

    def _options(self, name: str) -> dict[str, str | None]:
        """Return the recommended options, and undo those of a sandbox that do more than save memory."""
        return {
            "server-id": str(self.server_id(name)),
            "sync-binlog": "1",
            "skip-name-resolve": "OFF",
            **self.flavour.healing_settings,
            **({} if self.is_mariadb else _STOCK_MYSQL),
        }

    def server_id(self, name: str) -> int:
        return 1 + self.scenario.names.index(name)

    def set_master(self, master: str) -> None:
        """Let every server boot read-only from now on. Semi-sync is left to the node."""
        for server in self.servers.values():
            server.options[self.flavour.read_only] = "ON"

    # Observations

    def has_room(self, name: str) -> bool:
        """Return whether the judge can log in without taking the reserved connection from the node."""
        # Connections that their clients have given up count too, so the open sockets are counted.
        return sum(map(Path.is_socket, _open_files(self[name].process.pid))) < _NEARLY_FULL

    def readable_states(self) -> dict[str, State]:
        states = {}
        for name in filter(self.has_room, self.running()):
            with suppress(*UNREACHABLE):
                states[name] = self.state(name)
        return states

    def progress(self, name: str) -> Progress | None:
        """Return a replica's positions if its SQL thread runs."""
        status = {
            key.replace("Master", "Source").replace("Slave", "Replica"): value
            for row in self[name].query(self.dialect("SHOW REPLICA STATUS"), timeout_seconds=1)
            for key, value in row.items()
        }
        if status.get("Replica_SQL_Running") != "Yes":
            return None
        applied = status["Relay_Source_Log_File"], status["Exec_Source_Log_Pos"]
        return Progress(applied, (status["Source_Log_File"], status["Read_Source_Log_Pos"]))

    def is_receiving_copy(self, name: str) -> bool:
        """Return whether a copy is in progress. The restart that completes a clone is part of it."""
        if self.is_mariadb:
            return (self.folder.parent / f"copying-{self.domain_name(name)}").exists()
        with suppress(*UNREACHABLE):
            if self.has_room(name):
                query = "SELECT 1 FROM performance_schema.clone_status WHERE state = 'In Progress'"
                self._is_cloning[name] = bool(self[name].query(query, timeout_seconds=1))
        return self._is_cloning.get(name, False)

    def blocked_hosts(self, names: Iterable[str]) -> list[tuple[str, str]]:
        origins = {**self.hosts, "the clients": self.application_host, "the node": self.node_host}
        found = []
        for name in names:
            for origin, host in origins.items():
                try:
                    self.connect(name, self.accounts.application, host).close()
                except pymysql.Error as error:
                    found += [(name, origin)] * (error.args[0] == _HOST_BLOCKED)
        return found
