"""Measure the CPU time and memory of idle nodes: ``scripts/bench rest``.

N raft nodes, or one node without raft, monitor an idle topology. For each kind of process on each node, the
benchmark reports the CPU time over a period and the memory at its end: resident (RSS), and proportional
(PSS), which divides shared memory among the processes that share it.
"""

from __future__ import annotations

import argparse
import os
import secrets
import statistics
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from scripts.benchmarks.harness import Service, wait_for
from scripts.benchmarks.processes import TICKS, Usage, usage_by_pid
from services.host.ports import free_port
from services.sandbox.binaries import find_mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec

_SETTLE_SECONDS = 20.0


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench rest")
    parser.add_argument("--nodes", type=int, default=3, metavar="N", help="raft members; 1: no raft (3)")
    parser.add_argument("--seconds", type=int, default=60, help="for how long it is measured (60)")
    parser.add_argument("--replicas", type=int, default=3, help="of the one topology that is watched (3)")
    parser.add_argument("--poll-seconds", type=int, default=5, help="InstancePollSeconds (5)")
    arguments = parse_arguments(parser)
    run_or_compare(arguments, lambda: run(arguments))


def run(arguments: argparse.Namespace) -> Figures:
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="or-", dir="/tmp")))
        spec = TopologySpec(replicas=arguments.replicas)
        topology = MySQLTopology(find_mysqld(), folder / "t", spec, die_with_parent=True)
        cleanups.callback(topology.stop)
        topology.start()
        services = start_nodes(arguments, topology, folder, cleanups)
        time.sleep(_SETTLE_SECONDS)  # let the new actors reach a steady state
        return measure(services, arguments)


def start_nodes(
    arguments: argparse.Namespace, topology: MySQLTopology, folder: Path, cleanups: ExitStack
) -> list[Service]:
    members = [f"127.0.0.1:{free_port()}" for _ in range(arguments.nodes)]
    secret, account, services = secrets.token_urlsafe(24), topology.accounts.orchestray, []
    for number, member in enumerate(members):
        own = folder / str(number)
        own.mkdir()
        settings: dict[str, object] = {
            "InstancePollSeconds": arguments.poll_seconds,
            "MySQLTopologyUser": account.user,
            "MySQLTopologyPassword": account.password,
            "DiscoverySeeds": [str(topology.master.key)],
        }
        if arguments.nodes > 1:
            settings |= {
                "RaftEnabled": True,
                "RaftDataDir": str(own / "raft"),
                "RaftBind": member,
                "RaftNodes": members,
                "RaftSecret": secret,
            }
        services.append(Service(own, settings))
        cleanups.callback(services[-1].stop)
    for service in services:
        wait_for("all servers", lambda service=service: sees_all(service, len(topology.servers)))
    wait_for("one that acts", lambda: any(is_leader(service) for service in services))
    return services


def sees_all(service: Service, number: int) -> bool:
    known = service.get("all-instances")
    assert isinstance(known, list)
    return len(known) == number and all(instance["IsLastCheckValid"] for instance in known)


def is_leader(service: Service) -> bool:
    try:
        return service.get("leader-check") == "OK"
    except OSError:
        return False


def measure(services: list[Service], arguments: argparse.Namespace) -> Figures:
    before = [usage_by_pid(service.pid) for service in services]
    began = time.monotonic()
    time.sleep(arguments.seconds)
    elapsed = time.monotonic() - began
    after = [usage_by_pid(service.pid) for service in services]
    leading = [is_leader(service) for service in services]
    servers, load = arguments.replicas + 1, os.getloadavg()[0]
    print(f"{len(services)} nodes, {servers} servers, {elapsed:.0f} s; load of the machine {load:.1f}")
    print(f"{'':<44}{'processes':>10}{'% of a core':>13}{'RSS, MiB':>10}{'PSS, MiB':>10}")
    for number, (old, new, is_leading) in enumerate(zip(before, after, leading, strict=True), 1):
        by_kind: defaultdict[str, list[tuple[float, Usage]]] = defaultdict(list)
        for pid, use in new.items():
            ticks = use.ticks - old[pid].ticks if pid in old else use.ticks
            by_kind[use.kind].append((100 * ticks / TICKS / elapsed, use))
        print(f"node {number}, which {'acts' if is_leading else 'follows'}")
        for kind, found in sorted(by_kind.items()):
            print_row(f"    {kind}", found, median=True)
        print_row("    in all", [entry for found in by_kind.values() for entry in found], median=False)
    first, last = ([use for node in nodes for use in node.values()] for nodes in (before, after))
    ticks = sum(use.ticks for use in last) - sum(use.ticks for use in first)
    return {
        "% of a core, all nodes": [100 * ticks / TICKS / elapsed],
        "PSS in MiB, all nodes": [sum(use.pss for use in last)],
    }


def print_row(name: str, found: list[tuple[float, Usage]], *, median: bool) -> None:
    """Print the total CPU use, and either the median or the total memory."""
    total = statistics.median if median else sum
    rss, pss = total([use.rss for _, use in found]), total([use.pss for _, use in found])
    print(f"{name:<44}{len(found):>10}{sum(share for share, _ in found):>13.1f}{rss:>10.1f}{pss:>10.1f}")


if __name__ == "__main__":
    main()
