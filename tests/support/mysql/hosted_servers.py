"""A topology in network namespaces: one for the master, and either one for all replicas or one for each."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from services.sandbox.binaries import Mysqld
from services.sandbox.processes import Child, spawn
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.namespaces import Namespace


@dataclass(frozen=True, slots=True)
class _HostedMysqld(Mysqld):
    """A server binary that starts on another host, through ``command_prefix``."""

    command_prefix: tuple[str, ...] = ()

    def spawn(self, arguments: Sequence[str], *, log: Path, directory: Path, die_with_parent: bool) -> Child:
        return spawn(
            [*self.command_prefix, str(self.path), *arguments],
            log=log,
            directory=directory,
            die_with_parent=die_with_parent,
        )


class _HostedServer(MySQLServer):
    def __init__(self, host: Namespace, mysqld: Mysqld, *arguments: Any, **named: Any) -> None:
        self.host = host.address
        hosted = _HostedMysqld(
            path=mysqld.path,
            version=mysqld.version,
            settings=mysqld.settings,
            flavour=mysqld.flavour,
            system_tables=mysqld.system_tables,
            command_prefix=host.command_prefix,
        )
        super().__init__(hosted, *arguments, **named)


class HostedTopology(MySQLTopology):
    def __init__(
        self,
        mysqld: Mysqld,
        spec: TopologySpec,
        cleanups: ExitStack,
        *,
        master: Namespace,
        replicas: Namespace | Sequence[Namespace],
    ) -> None:
        super().__init__(mysqld, short_directory(), spec, die_with_parent=True)
        hosts = [replicas] * spec.servers if isinstance(replicas, Namespace) else replicas
        self._hosts = {"master": master, **{f"replica{number}": host for number, host in enumerate(hosts, 1)}}
        cleanups.callback(self.stop)

    def _new_server(self, name, options):
        return _HostedServer(
            self._hosts[name], self._mysqld, self.folder / name, options, die_with_parent=True
        )
