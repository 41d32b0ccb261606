"""Finds the weak settings of a node, for ``orchestray check``. Some are health warnings too."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from services.config import LoadedConfiguration, Secret, Settings, parse_listen_address
from services.config.settings import values_in_use
from services.model.addresses import is_loopback
from services.model.instance import Instance
from services.model.plurals import name_list

_FOLDER = "/etc/orchestray"
_READS = "may read the topology, the audit and the output of hooks"
_NETWORK = ("10.0.0.0/24",)
_BASIC = {
    "AuthenticationMethod": "basic",
    "HTTPAuthUser": "dba",
    "HTTPAuthPassword": "${ORCHESTRAY_API_PASSWORD}",
}


@dataclass(frozen=True, slots=True)
class Weakness:
    key: str
    allows: str
    fix: Mapping[str, object]
    """The keys to set. Paths and networks are examples."""
    warning: str = ""
    """The text for ``/api/health``, if the setting acts differently than users of orchestrator expect."""

    def describe(self, settings: Settings) -> str:
        value = getattr(settings, self.key)
        if isinstance(value, Secret):  # it is weak by being empty or derived, unless the fix removes it
            state = "set" if self.fix.get(self.key) == "" else "not set"
        else:
            state = "not set" if value in ("", ()) else json.dumps(value)
        return f"{self.key}: is {state}, so {self.allows}"

    @property
    def fix_line(self) -> str:
        return json.dumps(self.fix)[1:-1]


def review_security(loaded: LoadedConfiguration, servers: Collection[Instance]) -> list[Weakness]:
    settings = loaded.settings
    return [
        *access_weaknesses(settings, servers),
        *_open_api(settings),
        *_open_raft(is_derived="RaftSecret" in loaded.raft_defaults),
        *_exposed_password(settings, servers),
        *_open_integrations(settings),
    ]


def access_weaknesses(settings: Settings, servers: Collection[Instance]) -> Iterator[Weakness]:
    """Yield the weaknesses that can have a health warning.

    Those are not configuration warnings, which would keep a node with ``--strict-config`` from starting.
    """
    yield from _unverified_tls(settings, "MySQLTopology", servers)
    if settings.is_for_own_users and not _is_local(settings):
        warning = (
            "AuthenticationMethod: is not set, so other hosts get only the health checks; set it to "
            '"basic", or to "none" to let everyone read, or set ListenAddress to a loopback address'
        )
        allows = 'other hosts get only the health checks ("none" would let everyone read)'
        yield Weakness("AuthenticationMethod", allows, _BASIC, warning)
    elif not (settings.has_authentication or settings.is_for_own_users or settings.ReadOnly):
        allows = "every user of this host may change the servers"
        if not (_is_local(settings) or settings.UseMutualTLS):
            allows += f"; other hosts may not, but they {_READS}"
        yield Weakness("AuthenticationMethod", allows, _BASIC)
    if (
        settings.AuthenticationMethod == "proxy"
        and settings.AuthProxies
        and _is_unlimited(settings.AuthProxies)
    ):
        allows = f"any client can claim any user in {settings.AuthUserHeader}"
        yield Weakness("AuthProxies", allows, {"AuthProxies": _NETWORK})


def _unverified_tls(
    settings: Settings, prefix: str, servers: Collection[Instance] = ()
) -> Iterator[Weakness]:
    """Yield what is wrong with the certificate checks of the keys that begin with ``prefix``."""
    ca, skips, names = (f"{prefix}SSL{name}" for name in ("CAFile", "SkipVerify", "VerifyHostname"))
    allows = "certificates are not verified, and a host that poses as the server can obtain the password"
    fix = {ca: getattr(settings, ca) or f"{_FOLDER}/mysql-ca.pem", names: True}
    if getattr(settings, skips):
        yield Weakness(skips, allows, {skips: False, **fix})
    elif not getattr(settings, ca) and not getattr(settings, names):
        is_used = settings.MySQLTopologyUseMutualTLS or any(server.is_polled_over_tls for server in servers)
        warning = (
            f"{ca}: is empty, so the servers' TLS certificates are not verified although {skips} is false; "
            "set one of the two"
        )
        yield Weakness(ca, allows, fix, warning if is_used and prefix == "MySQLTopology" else "")


def _open_api(settings: Settings) -> Iterator[Weakness]:
    anyone = "every user of this host" if _is_local(settings) else "anyone who reaches the API"
    if not settings.UseMutualTLS:
        if settings.AuthenticationMethod == "none" and settings.ReadOnly:
            yield Weakness("AuthenticationMethod", f"{anyone} {_READS}", _BASIC)
        if settings.PrometheusEnabled and settings.PrometheusWithoutPassword:
            allows = f"{anyone} may read the names of clusters and servers in /metrics"
            yield Weakness("PrometheusWithoutPassword", allows, {"PrometheusWithoutPassword": False})
    if not settings.UseSSL and not _is_local(settings):
        allows = "anyone on the network path can read the API's traffic, with its passwords and tokens"
        files = {"SSLCertFile": f"{_FOLDER}/node.pem", "SSLPrivateKeyFile": f"{_FOLDER}/node.key"}
        yield Weakness("UseSSL", allows, {"UseSSL": True, **files})


def _open_raft(*, is_derived: bool) -> Iterator[Weakness]:
    if is_derived:
        fix = {"RaftSecret": "${ORCHESTRAY_RAFT_SECRET}"}
        yield Weakness("RaftSecret", "anyone who knows the MySQL password can act as a raft member", fix)


def _exposed_password(settings: Settings, servers: Collection[Instance]) -> Iterator[Weakness]:
    if not settings.MySQLTopologyUseMutualTLS:
        plain = sorted(server.key for server in servers if server.seen_at and not server.is_polled_over_tls)
        allows, warning = (
            "anyone on the network path can pose as a server, and read the replication password unless TLS "
            "is offered and preferred",
            "",
        )
        if plain and settings.MySQLTopologySSLVerifyHostname:
            allows += f"; MySQLTopologySSLVerifyHostname has no effect on {name_list(plain)}"
            warning = (
                f"MySQLTopologySSLVerifyHostname: has no effect on {name_list(plain)}, because the "
                "connection does not use TLS; set MySQLTopologyUseMutualTLS to true"
            )
        yield Weakness("MySQLTopologyUseMutualTLS", allows, {"MySQLTopologyUseMutualTLS": True}, warning)
    yield from _unverified_name(settings, "MySQLTopology")
    if not settings.uses_sqlite and settings.MySQLOrchestratorHost:
        if not settings.MySQLOrchestratorUseMutualTLS:
            allows = (
                "anyone on the network path can pose as the store, and read its traffic unless it offers TLS"
            )
            yield Weakness("MySQLOrchestratorUseMutualTLS", allows, {"MySQLOrchestratorUseMutualTLS": True})
        yield from _unverified_tls(settings, "MySQLOrchestrator")
        yield from _unverified_name(settings, "MySQLOrchestrator")
    if settings.MySQLTopologySecondPassword.reveal():
        allows = "a rotation is unfinished: if `setup` began it, run that for each cluster"
        yield Weakness("MySQLTopologySecondPassword", allows, {"MySQLTopologySecondPassword": ""})
    if settings.AllowCleartextPasswords:
        allows = "any server can ask for the password in clear text"
        yield Weakness("AllowCleartextPasswords", allows, {"AllowCleartextPasswords": False})
    if _is_unlimited(settings.MySQLTopologyAllowedNetworks):
        allows = (
            "a replica, or a caller of discover, can make the node log in at any address, and any reader can "
            "probe ports with resolve"
        )
        yield Weakness("MySQLTopologyAllowedNetworks", allows, {"MySQLTopologyAllowedNetworks": _NETWORK})


def _unverified_name(settings: Settings, prefix: str) -> Iterator[Weakness]:
    key = f"{prefix}SSLVerifyHostname"
    is_settled = getattr(settings, f"{prefix}SSLSkipVerify") or getattr(settings, key)
    if getattr(settings, f"{prefix}SSLCAFile") and not is_settled:
        allows = "a certificate that the CA issued for another host name is accepted"
        warning = f"{key}: is false, so {allows}; set it to true if the certificates name their hosts"
        yield Weakness(key, allows, {key: True}, warning)


def _open_integrations(settings: Settings) -> Iterator[Weakness]:
    agent = settings.HAProxyAgentAddress
    if (
        agent
        and not is_loopback(parse_listen_address(agent)[0])
        and _is_unlimited(settings.HAProxyAgentAllowedNetworks)
    ):
        allows = "anyone who reaches the agent port can read the servers' roles, and influence a failover"
        yield Weakness("HAProxyAgentAllowedNetworks", allows, {"HAProxyAgentAllowedNetworks": _NETWORK})
    if settings.ZkAddress and not settings.ZkUser:
        fix = {"ZkUser": "orchestray", "ZkPassword": "${ORCHESTRAY_ZK_PASSWORD}"}
        yield Weakness("ZkUser", "any client of ZooKeeper can change the published master", fix)
    if any(values_in_use(settings, "ProxySQLAdminAddress")) and not (
        settings.ProxySQLAdminUseTLS and settings.ProxySQLAdminSSLCAFile
    ):
        tls = {"ProxySQLAdminUseTLS": True, "ProxySQLAdminSSLCAFile": f"{_FOLDER}/proxysql-ca.pem"}
        yield Weakness("ProxySQLAdminUseTLS", "anyone on the network path can pose as ProxySQL", tls)


def _is_local(settings: Settings) -> bool:
    return bool(settings.ListenSocket) or is_loopback(settings.listen_endpoint[0])


def _is_unlimited(networks: Collection[str]) -> bool:
    return not networks or any(network.endswith("/0") for network in networks)
