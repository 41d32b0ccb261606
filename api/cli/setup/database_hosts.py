"""The scripts of the database hosts, and the certificates that setup gives their servers."""

from __future__ import annotations

import asyncio
import re
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from api.cli.certificates import is_host
from api.cli.setup.administrator import Administrator
from api.cli.setup.authority import Authority
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.node_hosts import NodeHosts
from api.cli.setup.option_folder import OptionFolder
from api.cli.setup.options import Options
from api.cli.setup.scripts import Scripts
from api.cli.setup.site_keys import network_addresses
from services.config import Settings, settings_for
from services.host.files import exists
from services.host.lookups import addresses_of
from services.inspection.certificates import RENEWAL_SECONDS
from services.model.addresses import is_address, is_plain_host
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError
from services.mysql.literals import quoted_text
from services.planning.setup.configuration import REBUILD_SCRIPT
from services.planning.setup.host_scripts import (
    HostScript,
    certificate_options,
    certificate_paths,
    database_script,
)
from services.planning.setup.model import ServerSetup, SetupError
from services.policies.logins import login

_SECONDS = 10.0
_GENERATED = ("", "None", "server-cert.pem")
"""The values of ``ssl_cert`` on a server without a certificate, or with one that it has made up."""
_CLIENT_CERTIFICATES = "SELECT 1 FROM mysql.user WHERE ssl_type IN ('X509', 'SPECIFIED') LIMIT 1"


def verifies(key: InstanceKey, settings: Settings, authorities: bytes) -> bool:
    """Return whether these CAs vouch for the server's name, and will do so for a while."""

    async def expiry(file: str) -> float:
        strict = replace(
            settings,
            MySQLTopologyUseMutualTLS=True,
            MySQLTopologySSLCAFile=file,
            MySQLTopologySSLVerifyHostname=True,
            MySQLTopologySSLSkipVerify=False,
        )
        async with await Connection.open(key, login(strict), timeout=_SECONDS) as connection:
            return connection.certificate_expiry or 0.0

    with tempfile.NamedTemporaryFile(suffix=".pem", buffering=0) as file:
        file.write(authorities)
        try:
            return asyncio.run(expiry(file.name)) - time.time() > RENEWAL_SECONDS
        except MySQLError:
            return False


class DatabaseHosts:
    """Its methods raise SetupError or MySQLError."""

    def __init__(
        self,
        config: ConfigFile,
        options: Options,
        admin: Administrator,
        folder: OptionFolder,
        *,
        scripts: Scripts,
        nodes: NodeHosts,
    ) -> None:
        self._config, self._options, self._admin = config, options, admin
        self._folder, self._scripts, self._nodes = folder, scripts, nodes
        self._authority = Authority(config.path.parent)
        self._units: dict[InstanceKey, str] = {}

    def acting_as(self, admin: Administrator) -> DatabaseHosts:
        return DatabaseHosts(
            self._config, self._options, admin, self._folder, scripts=self._scripts, nodes=self._nodes
        )

    def host_of(self, server: Instance) -> str:
        """Return the server's host as it was typed, or else a name that leads only to confirmed addresses."""
        names = self._names_of(server)
        typed = [InstanceKey.parse(text, server.key.port).hostname for text in self._options.hosts]
        names.sort(key=lambda name: (is_address(name), name not in typed))
        return next(iter(names), server.ip_address)

    def _names_of(self, server: Instance) -> list[str]:
        names = dict.fromkeys(key.hostname for key in (server.key, *server.also_known_as))
        return [
            name
            for name in names
            if is_plain_host(name)
            and (found := addresses_of(name))
            and all(self._admin.trusts([one]) for one in found)
        ]

    def gets_certificate(self, server: ServerSetup) -> bool:
        """A certificate from another CA stays, and so does a generated one whose CA vouches for clients."""
        settings, current = self._config.loaded().settings, server.variables.get("ssl_cert", "")
        is_usual = (
            settings.MySQLTopologySSLCAFile == str(self._authority.file) or self._folder.has_certificates
        )
        is_offered = (len(self._options.nodes) > 1 or is_usual) and not self._options.no_server_certificates
        return current == certificate_paths(server.instance.key.port)[0] or (
            is_offered
            and current in _GENERATED
            and not self._admin.read(server.instance.key, _CLIENT_CERTIFICATES)
        )

    def lacks_certificate(self, server: ServerSetup) -> bool:
        """Return whether the server does not yet serve the certificate that it should."""
        if not self.gets_certificate(server):
            return False
        settings = self._admin.acting_in(self._config.loaded().settings)
        return not (
            exists(self._authority.file) and verifies(server.instance.key, settings, self._authority.signer)
        )

    def install(
        self,
        servers: Iterable[ServerSetup],
        alias: str,
        neighbours: Sequence[str],
        accept: Callable[[], None],
    ) -> bool:
        """Return whether the hosts have run their scripts."""
        scripts = {server.instance.key: self._script(server, alias, neighbours, accept) for server in servers}
        due = {key: script for key, script in scripts.items() if script.calls[1:]}
        is_done = self._scripts.install(list(due.values()))
        self._units |= {key: self._scripts.fact(script, "unit") for key, script in due.items()}
        return is_done

    def _script(
        self, server: ServerSetup, alias: str, neighbours: Sequence[str], accept: Callable[[], None]
    ) -> HostScript:
        key, pair = server.instance.key, None
        file = self._folder.file_of(key).with_suffix(".pem")
        if self.gets_certificate(server):
            names = self._names_of(server.instance)
            hosts = [*names, *(address for name in names for address in network_addresses(name, neighbours))]
            hosts = list(filter(is_host, hosts))
            if not self._authority.is_current(file, hosts) and (
                exists(file) or self.lacks_certificate(server)
            ):
                accept()
                self._authority.renew_server(file, hosts)
            if exists(file):
                self._folder.add(key, certificate_options(server.instance))
            pair = (file.read_text(), file.with_suffix(".key").read_text()) if exists(file) else None
        hooks = settings_for(self._config.loaded().settings, "", alias).RebuildProcesses
        rebuild_key = self._nodes.rebuild_key() if REBUILD_SCRIPT in hooks and self._nodes.hosts else ""
        return database_script(
            self.host_of(server.instance), server, self._folder.text_of(key), pair, rebuild_key
        )

    def load_certificate(self, server: ServerSetup) -> bool:
        """Make the server use its installed certificate. Return False if that takes a restart."""
        key, options = server.instance.key, certificate_options(server.instance)
        certificate = options["ssl_cert"]
        if server.is_mysql_since(8, 0, 16):
            files = ", ".join(f"GLOBAL {name} = {quoted_text(path)}" for name, path in options.items())
            self._admin.run(key, [f"SET {files}", "ALTER INSTANCE RELOAD TLS"])
        elif server.instance.is_mariadb and server.variables.get("ssl_cert") == certificate:
            self._admin.run(key, ["FLUSH LOCAL SSL"])
        else:
            return False
        if self.lacks_certificate(server):
            raise SetupError(f"{key} does not serve its new certificate {certificate}: see its error log")
        return True

    def restart_command(self, server: Instance) -> str:
        if not re.fullmatch(r"\w[\w@.-]*", unit := self._units.get(server.key, ""), re.ASCII):
            raise SetupError(f"{server.key} does not run as a systemd service: restart it yourself")
        return self._scripts.command_for(self.host_of(server), f"systemctl restart {unit}")
