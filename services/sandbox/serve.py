"""Manages the sandbox of ``orchestray serve --sandbox``, whose servers stop when that process exits."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from shlex import quote
from typing import Any

from services.model.keys import InstanceKey
from services.sandbox.binaries import Mysqld
from services.sandbox.describe import ServerView, server_lines, usage_lines
from services.sandbox.kinds import DEFAULT_KIND, find_server_binary
from services.sandbox.server import MySQLServer
from services.sandbox.state import healing_settings, settings_for, write_client_options
from services.sandbox.supervisor import STOPPED_FILE, Supervisor
from services.sandbox.topology import LONGEST_TOPOLOGY_FOLDER, MySQLTopology, TopologySpec, new_folder

_RESTART_SECONDS = 3.0


class ServeSandbox:
    """A running sandbox topology. If this process is killed before ``stop``, the kernel kills the servers."""

    def __init__(self, topology: MySQLTopology, client_options: Path) -> None:
        self.topology = topology
        self._client_options = client_options
        for server in () if topology.spec.self_healing else topology.servers:
            (server.folder / STOPPED_FILE).touch()
        self._supervisor = Supervisor(topology.servers, delay_seconds=_RESTART_SECONDS)

    @property
    def seed(self) -> InstanceKey:
        return self.topology.master.key

    def settings_overrides(self) -> dict[str, Any]:
        """Return the settings for discovering and recovering the sandbox. They include a password."""
        topology = self.topology
        settings = settings_for(topology.accounts.orchestray, self.seed, topology.account_query)
        return settings | healing_settings(topology.flavour.name) if topology.spec.self_healing else settings

    def describe(self) -> list[str]:
        """Return terminal output that lists the servers and shows how to connect to or kill the master."""
        spec = self.topology.spec
        mode = "lossless semi-sync" if spec.semi_sync or spec.self_healing else "asynchronous"
        views = [_initial_view(server, source) for server, source in self.topology.links()]
        title = self.topology.flavour.title
        head = f"sandbox: {spec.servers} {title} servers, {mode} replication with GTID"
        if spec.self_healing:
            head += f"; a killed server restarts after {_RESTART_SECONDS:g} s"
        lines = [head, *server_lines(views), *usage_lines(views, self._client_options)]
        if not spec.self_healing:
            lines.append(f"let it restart:   rm {quote(str(self.topology.master.folder / STOPPED_FILE))}")
        return lines

    def stop(self) -> None:
        """Kill the servers and remove their data."""
        self._supervisor.stop()
        self.topology.stop()
        self._client_options.unlink(missing_ok=True)


def start_for_serve(directory: Path, spec: TopologySpec, mysqld: Mysqld | None = None) -> ServeSandbox:
    """Start a sandbox, by default with MySQL servers.

    The servers are created under ``directory``, or in a temporary directory if that path is too long for
    sockets. Leftovers of a killed run are removed first. On failure, it cleans up and raises SandboxError.
    """
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = directory.resolve() / "servers"
    shutil.rmtree(folder, ignore_errors=True)
    if len(os.fsencode(folder)) > LONGEST_TOPOLOGY_FOLDER:
        folder = new_folder("orchestray-")
    program = mysqld or find_server_binary(DEFAULT_KIND)
    topology = MySQLTopology(program, folder, spec, die_with_parent=True)
    topology.start()
    return ServeSandbox(topology, write_client_options(topology.accounts.application, directory))


def _initial_view(server: MySQLServer, source: MySQLServer | None) -> ServerView:
    """Describe a newly set up server, without querying it."""
    if source is None:
        return ServerView(server.key, server.pid, answers=True, writable=True)
    return ServerView(server.key, server.pid, answers=True, source=source.key, replicating=True)
