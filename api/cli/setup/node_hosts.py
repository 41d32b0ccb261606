"""Gives the nodes' hosts this host's files, one at a time, and verifies the result through the API."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from api.cli.client.http import Api
from api.cli.client.options import ClientError
from api.cli.own_node import own_api
from api.cli.raft import add_member, remove_member
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.files import write_file
from api.cli.setup.node_keys import running_node
from api.cli.setup.scripts import Scripts
from api.cli.setup.site_keys import node_hosts
from api.cli.setup.terminal import say
from api.cli.setup.waits import wait_until
from api.cli.template import TEMPLATES, read_file
from services.config import Settings, settings_for
from services.config.raft_rules import raft_members
from services.config.settings import values_in_use
from services.host.certificate_authority import new_ssh_key, ssh_public_key
from services.host.files import exists, is_file
from services.host.lookups import is_own_host
from services.model.addresses import is_plain_host
from services.model.keys import InstanceKey
from services.planning.setup.configuration import REBUILD_SCRIPT
from services.planning.setup.host_scripts import HostFile, HostScript, node_checks, node_script
from services.version import RELEASE

_REPLY_SECONDS = 5.0
_READY_SECONDS = 180.0


class NodeHosts:
    """Its methods raise SetupError or ClientError."""

    def __init__(
        self, config: ConfigFile, scripts: Scripts, accept: Callable[[], None], note: Callable[[str], None]
    ) -> None:
        self._config, self._scripts, self._accept, self._note = config, scripts, accept, note
        self._key_file = config.path.with_name("rebuild.key")
        self.hosts = node_hosts(config)
        self._was_member = self._members() is not None

    @property
    def _settings(self) -> Settings:
        return self._config.loaded().settings

    @property
    def api(self) -> Api:
        return own_api(self._settings)

    def read(self, path: str) -> Any:
        """Return this host's node's reply, or None if there is none."""
        with suppress(OSError, ValueError):
            return self.api.get_once(path, _REPLY_SECONDS)
        return None

    @property
    def has_rebuilds(self) -> bool:
        return any(REBUILD_SCRIPT in hooks for hooks in values_in_use(self._settings, "RebuildProcesses"))

    def rebuild_key(self) -> str:
        """Return the public key with which all nodes log in to the database hosts."""
        if not exists(self._key_file):
            write_file(self._key_file, new_ssh_key(), mode=0o600)
        return ssh_public_key(self._key_file.read_bytes())

    def checks(self, host: str) -> list[Sequence[str]]:
        return node_checks(host, next(filter(is_own_host, self.hosts), "this host"), RELEASE)

    def member_changes(self) -> tuple[list[str], list[str]]:
        """Return the hosts that would join a running raft cluster, and those that would leave it."""
        members = self._members() or self.hosts
        return [one for one in self.hosts if one not in members], [
            one for one in members if one not in self.hosts
        ]

    def install(self, servers: Sequence[InstanceKey]) -> bool:
        """Return whether all nodes run with this host's files. ``servers`` are those of this cluster."""
        files, ssh = list(self._files()), self._ssh(servers)
        scripts = {host: node_script(host, self.checks(host), files, ssh) for host in self.hosts}
        if self._was_member:  # it may still have the former certificate
            wait_until(lambda: self._members() is not None, "this host's node", _READY_SECONDS)
        members = self._members()
        if members is None:  # a single node goes on leading until the others are there
            is_running = running_node(self._config) is not None
            ordered = sorted(scripts.values(), key=lambda script: is_own_host(script.host) == is_running)
            return self._scripts.install(ordered) and self._verify(scripts)
        voters = {host for host, row in members.items() if not row["Problem"]}
        if not self._scripts.install([script for host, script in scripts.items() if host not in voters]):
            return False
        self._change_members(members)
        rest = [script for host, script in scripts.items() if host in voters]
        return (
            self._verify(scripts) and self._scripts.install(rest, self._await_ready) and self._verify(scripts)
        )

    def _verify(self, scripts: dict[str, HostScript]) -> bool:
        """Without --via, a node that does not answer needs its script, whatever has been confirmed."""
        if self._scripts.runs_them:
            self._await_ready()
        elif not self._is_ready():
            members = self._members() or {}
            for host in (host for host in scripts if host not in members or members[host]["Problem"]):
                self._scripts.offer_again(scripts[host])
            return False
        return True

    def _await_ready(self) -> None:
        what = (
            "all nodes to follow a leader: see `orchestray raft status`, and open their ports to each other"
        )
        wait_until(self._is_ready, what if self._settings.RaftEnabled else "the node", _READY_SECONDS)

    def _is_ready(self) -> bool:
        members = self._members() if self._settings.RaftEnabled else {}
        is_healthy = (self.read("v2/overview") or {}).get("Standing", {}).get("IsHealthy")
        return (
            bool(is_healthy) and members is not None and not any(row["Problem"] for row in members.values())
        )

    def _members(self) -> dict[str, Any] | None:
        """Return the raft members by host, or None while this host's node knows no leader."""
        status = self.read("raft-members") if self._settings.RaftEnabled else None
        if not status or not status.get("Leader"):
            return None
        return {InstanceKey.parse(row["Address"], 1).hostname: row for row in status["Members"]}

    def _change_members(self, members: dict[str, Any]) -> None:
        """A dead member is removed first, so as not to raise the quorum, and a healthy one last."""
        old = [row for host, row in members.items() if host not in self.hosts]
        new = [str(key) for key in raft_members(self._settings) if key.hostname not in members]
        changes = [
            *((remove_member, row["Address"]) for row in old if row["Problem"]),
            *((add_member, address) for address in new),
            *((remove_member, row["Address"]) for row in old if not row["Problem"]),
        ]
        for change, address in changes:
            self._accept()
            wait_until(lambda: self._members() is not None, "a leader", _READY_SECONDS)
            change(self.api, [address])
            self._note(f"raft: {'added' if change is add_member else 'removed'} {address}")

    def _files(self) -> Iterator[HostFile]:
        """Yield the configuration, and the certificates, hooks and other files beside it that it names."""
        config = self._config
        text = config.path.read_text()
        named = map(Path, re.findall(rf'"({re.escape(str(config.path.parent))}/[^"\s]+)', text))
        for path in dict.fromkeys((config.secrets_path, *named, config.path)):
            if is_file(path):
                is_program, is_public = (
                    path.stat().st_mode & 0o100,
                    path.suffix == ".pem" and path.stat().st_mode & 0o004,
                )
                try:
                    mode = "750" if is_program else "644" if is_public else "640"
                    yield HostFile(
                        str(path), path.read_text(), mode, "root:root" if is_public else "root:orchestray"
                    )
                except UnicodeDecodeError:
                    say(f"warning: copy {path} to the other nodes yourself, since it is no text")
        if self.has_rebuilds:
            self.rebuild_key()
            yield HostFile(REBUILD_SCRIPT, read_file(TEMPLATES["mariadb-rebuild"].path), "755")
            yield HostFile(str(self._key_file), self._key_file.read_text(), "600")

    def _ssh(self, servers: Sequence[InstanceKey]) -> list[str]:
        """The hosts of all clusters are listed, so that a run for another cluster yields the same script."""
        settings, hosts = self._settings, set[str]()
        for key in (
            *servers,
            *(InstanceKey.parse(seed, settings.DefaultInstancePort) for seed in settings.DiscoverySeeds),
        ):
            aliases = (
                alias
                for pattern, alias in settings.ClusterNameToAlias.items()
                if re.search(pattern, str(key))
            )
            is_rebuilt = any(
                REBUILD_SCRIPT in settings_for(settings, "", alias).RebuildProcesses for alias in aliases
            )
            hosts |= {key.hostname} if is_rebuilt and is_plain_host(key.hostname) else set()
        return [str(self._key_file), *sorted(hosts)] if self.has_rebuilds else []

    def known_servers(self) -> list[InstanceKey]:
        reply = self.api.get("all-instances")
        if not isinstance(reply, list):
            raise ClientError("the node does not list its servers")
        return [InstanceKey(row["Key"]["Hostname"], row["Key"]["Port"]) for row in reply]
