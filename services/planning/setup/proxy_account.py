"""The account with which HAProxy checks that a replica accepts logins."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from ipaddress import IPv4Network, IPv6Network, ip_network

from services.model.instance import Instance
from services.model.versions import Version
from services.planning.setup import costs
from services.planning.setup.model import ServerSetup, SetupStep
from services.planning.setup.statements import Sql, Statement

CHECK_USER = "haproxy"
LOOPBACK_NETWORKS = ("127.0.0.0/8", "::1/128")
"""They let the node's own host ask the agent. That host does not reach the servers from these addresses."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginRules:
    """What a server says about the check's login."""

    instance: Instance
    requires_tls: bool
    has_password_policy: bool
    delays_failed_logins: bool
    """Whether ``connection_control`` is loaded."""
    check_hosts: tuple[str, ...] | None
    """The hosts of the check's accounts, or None if orchestray's account may not list them."""


def uses_sha2_check(versions: Iterable[str]) -> bool:
    """Return whether all servers of a known version are MySQL 8 or newer."""
    return all(
        "mariadb" not in version.lower() and Version.parse(version).numbers >= (8,)
        for version in versions
        if version
    )


def create_check_user(host: str, *, uses_sha2: bool) -> Statement:
    plugin = " IDENTIFIED WITH caching_sha2_password BY ''" if uses_sha2 else ""
    return Sql.CREATE_USER(f"'{CHECK_USER}'@'{host}'{plugin}")


def check_account_steps(
    master: ServerSetup, servers: Sequence[LoginRules], proxies: Iterable[str]
) -> list[SetupStep]:
    """Return the step that creates an account for each network of proxies, unless a server would refuse it.

    ``servers`` must be the whole cluster: a password policy on a replica would stop its SQL thread.
    """
    own = next(server for server in servers if server.instance.key == master.instance.key)
    networks = (ip_network(text, strict=False) for text in proxies if text not in LOOPBACK_NETWORKS)
    hosts = [host for host in dict.fromkeys(map(_account_host, networks)) if host and not _exists(host, own)]
    if not hosts or any(server.requires_tls or server.has_password_policy for server in servers):
        return []
    uses_sha2 = uses_sha2_check(server.instance.version for server in servers)
    statements = [create_check_user(host, uses_sha2=uses_sha2) for host in hosts]
    text = "create the account for HAProxy's login check, unless the proxies have one already"
    if own.check_hosts is None:
        # A refused login does not show whether the account exists, so the step could recur forever.
        if not master.account or any(server.instance.account != master.account for server in servers):
            return []  # the GRANT would stop a replica that lacks the grantee
        statements.append(Sql.GRANT(f"SELECT (User, Host) ON mysql.user TO {master.account}"))
        text += ", and let orchestray see that it exists"
    return master.sql(text, master.unlocked(statements), costs.CHECK_ACCOUNT)


def _account_host(network: IPv4Network | IPv6Network) -> str:
    """Return "" for all addresses, and for an IPv6 network, which an account cannot name."""
    if network.num_addresses == 1:
        return str(network.network_address)
    return network.with_netmask if network.version == 4 and network.prefixlen else ""


def _exists(host: str, server: LoginRules) -> bool:
    """An account for all hosts does not count, since it should be dropped."""
    patterns = (known.replace("%", "*") for known in server.check_hosts or () if known != "%")
    return any(fnmatchcase(host, pattern) for pattern in patterns)
