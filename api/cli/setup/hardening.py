"""Limits the nodes to verified TLS and the servers' networks. The servers of all clusters must pass first."""

from __future__ import annotations

from collections.abc import Sequence

from api.cli.setup.authority import Authority
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.database_hosts import DatabaseHosts, verifies
from api.cli.setup.options import Options
from api.cli.setup.site_keys import admit_servers
from services.model.keys import InstanceKey
from services.planning.setup.model import ServerSetup


class Hardening:
    def __init__(self, config: ConfigFile, options: Options, databases: DatabaseHosts) -> None:
        self._config, self._options, self._databases = config, options, databases

    def lacks_networks(self, servers: Sequence[ServerSetup]) -> bool:
        is_production = self._options.nodes[1:] or any(map(self._databases.gets_certificate, servers))
        return bool(is_production) and not self._config.loaded().settings.MySQLTopologyAllowedNetworks

    def prepare(
        self,
        servers: Sequence[ServerSetup],
        known: Sequence[InstanceKey],
        neighbours: Sequence[str],
        *,
        awaits_restart: bool,
    ) -> list[InstanceKey]:
        """Add the keys that are due, and return the ``known`` servers that lack a current certificate."""
        config, authority = self._config, Authority(self._config.path.parent)
        settings = config.loaded().settings
        if self.lacks_networks(servers):
            admit_servers(config, (key.hostname for key in known), neighbours)
        has_ours = any(map(self._databases.gets_certificate, servers))
        is_open = has_ours and not settings.MySQLTopologySSLCAFile and not awaits_restart
        is_replacing = settings.MySQLTopologySSLCAFile == str(authority.file) and authority.is_being_replaced
        if not (is_open or is_replacing):
            return []
        failing = [key for key in known if not verifies(key, settings, authority.signer)]
        if is_open and not failing:
            config.replace("MySQLTopologyUseMutualTLS", True)
            config.replace("MySQLTopologySSLCAFile", str(authority.file))
            config.replace("MySQLTopologySSLVerifyHostname", True)
            config.remove("MySQLTopologySSLSkipVerify")
        return failing
