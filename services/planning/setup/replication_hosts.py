"""Compares the hosts of the replication account with the servers, each of which may become a replica."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase
from ipaddress import ip_address, ip_network

from services.model.addresses import is_address
from services.model.instance import Instance, ThreadState
from services.model.plurals import name_list
from services.planning.setup.model import Action, Need, ServerSetup, SetupStep


def missing_addresses(master: ServerSetup, user: str, servers: Sequence[Instance]) -> list[str]:
    """Return the addresses of those servers that no account of the user admits, as far as that is known."""
    hosts = master.account_hosts.get(user, ())
    knows_names = master.variables.get("skip_name_resolve") != "ON"
    addresses = (
        server.polled_address.hostname
        for server in servers
        if server.receiver_state is not ThreadState.RUNNING
        and not any(_admits(host, name) for host in hosts for name in _origins(server, knows_names))
    )
    return [address for address in dict.fromkeys(addresses) if hosts and is_address(address)]


def replication_host_steps(master: ServerSetup, replicas: Sequence[ServerSetup]) -> list[SetupStep]:
    """Return the step that lets the master replicate once it has been replaced."""
    user = min((one.instance for one in replicas), key=lambda one: one.replication_depth).replication_user
    addresses = missing_addresses(master, user, [master.instance])
    if not addresses:
        return []
    name = "'{}'@'{}'".format(user.replace("'", "''"), addresses[0])
    text = (
        f"the replication account {user} admits only {name_list(master.account_hosts[user])}, so this server "
        "could not rejoin after a failover: add its address, with the same password and requirements"
    )
    lines = (f"CREATE USER {name} IDENTIFIED BY '…';", f"GRANT REPLICATION SLAVE ON *.* TO {name};")
    return [SetupStep(Action.MANUAL, text, (master.instance.key,), lines, need=Need.REPLICATION_HOSTS)]


def _origins(server: Instance, knows_names: bool) -> list[str]:
    address = server.polled_address.hostname
    is_local = is_address(address) and ip_address(address).is_loopback
    names = [server.key.hostname, *(["localhost"] if is_local else [])]
    return [address, *(["127.0.0.1"] if is_local else []), *(names if knows_names else [])]


def _admits(host: str, origin: str) -> bool:
    if "/" not in host:
        return fnmatchcase(origin.lower(), (host or "%").lower().replace("%", "*").replace("_", "?"))
    try:
        return ip_address(origin) in ip_network(host, strict=False)
    except ValueError:
        return False
