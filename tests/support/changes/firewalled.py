"""A self-healing cluster in a network namespace, where a firewall can separate the replicas from a master."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.namespaces import namespace_pair, why_no_namespaces

_SERVERS_GROUP = 4242  # all servers share an address, so the firewall knows them by their group


def run(command):
    subprocess.run(command.split(), check=True, timeout=20)


@contextmanager
def as_server():
    """Put the processes that are started in the block behind the firewall."""
    own = os.getresgid()
    os.setresgid(_SERVERS_GROUP, _SERVERS_GROUP, own[2])
    try:
        yield
    finally:
        os.setresgid(*own)


@contextmanager
def firewalled_cluster(binary, replicas=2, *, source_address="127.0.0.1", **options):
    """Yield a cluster whose replicas retry once a minute, as by default, and whose master fills quickly."""
    if why := why_no_namespaces() or ("" if shutil.which("nft") else "nftables is not installed"):
        pytest.skip(why)
    options = {"max-connections": "40"} | {name.replace("_", "-"): value for name, value in options.items()}
    with namespace_pair() as (namespace, _), namespace.inside():
        run(f"ip route replace local 127.0.0.1 dev lo src {source_address} table local")
        starting = self_healing_cluster(binary, replicas, options=options)
        with ExitStack() as cleanup:
            with as_server():
                cluster = cleanup.enter_context(starting)
            change = "CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 60"
            for replica in cluster.servers[1:]:
                replica.execute(*map(replica.flavour.to_dialect, ("STOP REPLICA", change, "START REPLICA")))
            yield cluster


def dump_threads(master):
    """Return the client port of each dump thread, by the thread's id."""
    rows = (row for row in master.query("SHOW PROCESSLIST") if row["Command"].startswith("Binlog Dump"))
    return {row["Id"]: int(row["Host"].rpartition(":")[2]) for row in rows}


@contextmanager
def cut_off(server, how="reset"):
    """Keep the other servers from ``server``: "reset", "drop", or "drop replies", which lets events pass."""
    verdict = "reject with tcp reset" if how == "reset" else "drop"
    rules = [f"meta skgid {_SERVERS_GROUP} tcp dport {server.port} {verdict}"]
    ports = dump_threads(server).values()
    # The kernel sends bare acknowledgements in no process's name.
    rules += [f"tcp sport {port} tcp dport {server.port} {verdict}" for port in ports]
    if how != "drop replies":
        rules += [f"tcp sport {server.port} tcp dport {port} {verdict}" for port in ports]
    rules.insert(0, "tcp flags & rst != 0 accept")
    table = f"ip cut{server.port}"
    chain = f"chain out {{ type filter hook output priority 0 ; {' ; '.join(rules)} ; }}"
    subprocess.run(
        ["nft", "-f", "-"], input=f"table {table} {{\n{chain}\n}}", text=True, check=True, timeout=20
    )
    try:
        yield
    finally:
        run(f"nft delete table {table}")


def throttle(master, rate):
    """Limit what the master's current dump threads send."""
    run("ip link set lo mtu 1500")
    run("tc qdisc add dev lo root handle 1: htb")
    run(f"tc class add dev lo parent 1: classid 1:1 htb rate {rate} quantum 1500")
    for port in dump_threads(master).values():
        run(f"tc filter add dev lo parent 1: protocol ip u32 match ip dport {port} 0xffff flowid 1:1")
