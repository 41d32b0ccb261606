"""Measure the recovery from a dead intermediate master: scripts/bench failover --kind intermediate.

A master has two replicas. The second has two replicas of its own, and is killed. The benchmark measures the
time until both receive from another server, and checks that a write to the master reaches them.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from scripts.benchmarks.comparison import Figures
from scripts.benchmarks.harness import Service, wait_at_rest, wait_for
from services.mysql.dialect import modern_columns
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec


def run(arguments: argparse.Namespace) -> Figures:
    found = [moved for number in range(1, arguments.rounds + 1) for moved in _round(number, arguments)]
    print(f"\n{len(found)} intermediate masters{'':<11}{'min':>8}{'median':>8}{'max':>8}")
    figures = "".join(f"{figure:>8.3f}" for figure in (min(found), statistics.median(found), max(found)))
    name = "all its replicas replicate, s"
    print(f"{name:<34}{figures}")
    return {name: found}


def _round(number: int, arguments: argparse.Namespace) -> Iterator[float]:
    program = find_mysqld() if arguments.flavour == "mysql" else find_mariadbd()
    with tempfile.TemporaryDirectory(prefix="ob-", dir="/tmp") as name:
        spec = TopologySpec(replicas=2, below_last=2)
        topology = MySQLTopology(program, Path(name) / "t", spec, die_with_parent=True)
        try:
            topology.start()
            took = _measure(topology, Path(name), arguments.poll_seconds)
            print(f"round {number}: all replicate again after {took:.3f} s", flush=True)
            yield took
        finally:
            topology.stop()


def _measure(topology: MySQLTopology, folder: Path, poll_seconds: int) -> float:
    account, dead = topology.accounts.orchestray, topology.replicas[-1]
    settings: dict[str, object] = {
        "InstancePollSeconds": poll_seconds,
        "MySQLTopologyUser": account.user,
        "MySQLTopologyPassword": account.password,
        "DiscoverySeeds": [str(topology.master.key)],
        "RecoverIntermediateMasterClusterFilters": ["*"],
    }
    service = Service(folder, settings)
    try:
        expected = len(topology.servers)

        def all_seen() -> bool:
            cluster = service.get(f"cluster/{topology.master.key}")
            assert isinstance(cluster, list)
            return sum(instance["IsLastCheckValid"] for instance in cluster) == expected

        wait_for(f"the service to see {expected} servers", all_seen)
        wait_at_rest(service)
        began = time.perf_counter()
        os.kill(dead.pid, signal.SIGKILL)
        ended = wait_for(
            "the replicas", lambda: all(_has_new_source(replica, dead) for replica in topology.below), 0.01
        )
        topology.master.execute("CREATE DATABASE arrives")
        wait_for(
            "a write",
            lambda: all(replica.query("SHOW DATABASES LIKE 'arrives'") for replica in topology.below),
        )
        return ended - began
    finally:
        service.stop()


def _has_new_source(replica: MySQLServer, dead: MySQLServer) -> bool:
    is_mariadb = "MariaDB" in replica.variable("version")
    row = modern_columns(replica.query(f"SHOW {'SLAVE' if is_mariadb else 'REPLICA'} STATUS")[0])
    return row["Source_Port"] != dead.port and row["Replica_IO_Running"] == "Yes"
