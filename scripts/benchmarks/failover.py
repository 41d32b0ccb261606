"""Measure failovers on real servers: ``scripts/bench failover``.

Clients write continuously to a master with three replicas and lossless semi-sync. The master is killed
(``--how kill``: SIGKILL), hangs (``--how stop``: SIGSTOP) or loses its network (``--how lost``). The
benchmark reports the time until another server acknowledges a write, the time until all remaining replicas
receive from it, and the number of acknowledged writes that are missing in the end.

The old master then comes back while a client keeps writing to it. The benchmark reports how long it is
writable, and how many writes it acknowledges that the new master lacks. Two masters fail in each round, so
the second failover shows whether the topology is still protected after the first.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import signal
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path

from scripts.benchmarks.api_clients import polling_clients
from scripts.benchmarks.bare_failover import bare_failover
from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from scripts.benchmarks.harness import (
    Service,
    Writer,
    all_receive,
    cluster,
    cluster_on_hosts,
    describe,
    wait_at_rest,
    wait_for,
    wait_settled,
)
from scripts.benchmarks.load import under_load
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.hosts.namespaces import Namespace, set_connected

_OTHER_KINDS = {
    "proxysql": "scripts.benchmarks.proxysql",
    "intermediate": "scripts.benchmarks.intermediate",
    "co-master": "scripts.benchmarks.co_master",
    "many": "scripts.benchmarks.many",
}
"""The module that measures each other kind of failover."""


@dataclass(frozen=True)
class Failover:
    """A failover's times in seconds, and its losses. The last two fields cover the old master's return."""

    write: float
    replicas: float
    missing: int
    acknowledged: int
    writable: float
    late: int


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench failover")
    parser.add_argument("--kind", choices=("master", *_OTHER_KINDS), default="master")
    parser.add_argument("--clusters", type=int, default=20, metavar="N", help="of --kind many (20)")
    parser.add_argument("--profile", type=Path, metavar="FOLDER", help="of --kind many: profile the actors")
    parser.add_argument(
        "--how",
        choices=("kill", "stop", "lost"),
        default="kill",
        help="SIGKILL, SIGSTOP or a lost host (kill)",
    )
    parser.add_argument("--wait", type=int, default=3, metavar="N", help="UnresponsiveMasterSeconds (3)")
    parser.add_argument("--flavour", choices=("mysql", "mariadb"), default="mysql")
    parser.add_argument("--replica-net-timeout", type=int, metavar="N", help="of all servers (60)")
    parser.add_argument("--poll-seconds", type=int, default=5, help="InstancePollSeconds (5)")
    parser.add_argument("--round-trip", type=float, default=0.0, metavar="MS", help="from node to servers")
    parser.add_argument("--load", action="store_true", help="with sysbench and 500 idle sessions")
    parser.add_argument("--clients", type=int, default=0, metavar="N", help="that poll the API each second")
    parser.add_argument("--bare", action="store_true", help="also measure a script that checks nothing")
    arguments = parse_arguments(parser, rounds=10)
    if arguments.how == "lost" and (arguments.kind != "master" or arguments.round_trip or arguments.bare):
        parser.error("--how lost does not work with --kind, --round-trip or --bare")
    measure = import_module(_OTHER_KINDS[arguments.kind]).run if arguments.kind in _OTHER_KINDS else run
    run_or_compare(arguments, partial(measure, arguments))


def run(arguments: argparse.Namespace) -> Figures:
    bare: list[float] = []
    failovers = list(run_failovers(arguments, bare))
    figures = report(failovers)
    if bare:
        ratio = statistics.median(failover.write for failover in failovers) / statistics.median(bare)
        print(
            f"bare script: median {statistics.median(bare):.3f} s; orchestray takes {ratio:.2f} times as long"
        )
    require_no_loss(failovers)
    return figures


def require_no_loss(failovers: list[Failover]) -> None:
    if any(failover.missing or failover.late for failover in failovers):
        sys.exit("bench: acknowledged writes were lost")


def spec_of(arguments: argparse.Namespace) -> TopologySpec:
    return TopologySpec(semi_sync="lossless", replica_net_timeout=arguments.replica_net_timeout)


def run_failovers(arguments: argparse.Namespace, bare: list[float]) -> Iterator[Failover]:
    """Alternate rounds of the node and of the bare script, so that both meet the same conditions."""
    for number in range(1, arguments.rounds + 1):
        if arguments.how == "lost":
            with cluster_on_hosts(arguments.flavour, spec_of(arguments)) as (topology, folder, hosts):
                yield from one_round(number, topology, folder, None, arguments, hosts=hosts)
            continue
        with cluster(arguments.flavour, spec_of(arguments), arguments.round_trip) as (
            topology,
            folder,
            node_host,
        ):
            yield from one_round(number, topology, folder, node_host, arguments)
        if arguments.bare:
            with cluster(arguments.flavour, spec_of(arguments), arguments.round_trip) as (
                topology,
                _,
                node_host,
            ):
                bare += bare_failover(topology, node_host)


def one_round(
    number: int,
    topology: MySQLTopology,
    folder: Path,
    node_host: Namespace | None,
    arguments: argparse.Namespace,
    *,
    hosts: Sequence[Namespace] = (),
) -> Iterator[Failover]:
    servers = list(topology.servers)
    account = topology.accounts.orchestray
    service = Service(
        folder,
        {
            "InstancePollSeconds": arguments.poll_seconds,
            "UnresponsiveMasterSeconds": arguments.wait,
            "MySQLTopologyUser": account.user,
            "MySQLTopologyPassword": account.password,
            "DiscoverySeeds": [str(topology.master.key)],
        },
        node_host,
    )
    application = topology.accounts.application
    writer = Writer(servers, application.user, application.password)
    try:
        wait_settled(service, topology.master, servers)
        wait_at_rest(service)
        with polling_clients(service.url, arguments.clients):
            results = list(
                two_failovers(topology, service, writer, arguments.how, is_loaded=arguments.load, hosts=hosts)
            )
        for turn, result in enumerate(results, 1):
            print(
                f"round {number} failover {turn}: write after {result.write:.3f} s, replicas after "
                f"{result.replicas:.3f} s, {result.missing} of {result.acknowledged} acknowledged writes "
                f"missing; the old master came back writable for {result.writable:.3f} s and acknowledged "
                f"{result.late} writes",
                flush=True,
            )
            yield result
    except SystemExit:
        print(service.output(), file=sys.stderr)
        for server in topology.servers:
            describe(server)
        raise
    finally:
        writer.stop()
        service.stop()


def two_failovers(
    topology: MySQLTopology,
    service: Service,
    writer: Writer,
    how: str,
    *,
    is_loaded: bool = False,
    hosts: Sequence[Namespace] = (),
) -> Iterator[Failover]:
    """Start the writer, and run two failovers in a row on a settled topology."""
    master, servers = topology.master, list(topology.servers)
    writer.start()
    wait_for("the first write", lambda: master.port in writer.first_at)
    for _ in range(2):
        others = [server for server in servers if server is not master]
        with under_load(master, topology.accounts.application) if is_loaded else contextlib.nullcontext():
            time.sleep(random.uniform(1.0, 2.0))  # a fixed pause would sync with the node's timers
            result, successor = one_failover(master, others, service, writer, how, hosts=hosts)
        servers, master = others, successor
        yield result


def one_failover(
    master: MySQLServer,
    others: list[MySQLServer],
    service: Service,
    writer: Writer,
    how: str,
    *,
    hosts: Sequence[Namespace] = (),
    returns: bool = True,
) -> tuple[Failover, MySQLServer]:
    failed_at = time.perf_counter()
    if how == "lost":
        set_connected(master.host, hosts, is_connected=False)
        bring_back: Callable[[], None] = partial(set_connected, master.host, hosts, is_connected=True)
    else:
        os.kill(master.pid, signal.SIGKILL if how == "kill" else signal.SIGSTOP)
        bring_back = master.resume if how == "stop" else partial(restart, master)
    wait_for("a write elsewhere", lambda: any(s.port in writer.first_at for s in others), 0.01)
    successor = next(server for server in others if server.port in writer.first_at)
    promoted_at = writer.first_at[successor.port]
    remaining = [server for server in others if server is not successor]
    at = wait_for("the replicas", partial(all_receive, remaining, successor), 0.01)
    wait_settled(service, successor, others)
    writable = measure_return(master, bring_back) if returns else 0.0
    acknowledged = dict(writer.acknowledged)
    present = {row["id"] for row in successor.query("SELECT id FROM app.acknowledged")}
    missing = sum(row not in present for row in acknowledged)
    late = writer.late(master.port, promoted_at, present)
    result = Failover(promoted_at - failed_at, at - failed_at, missing, len(acknowledged), writable, late)
    return result, successor


def restart(master: MySQLServer) -> None:
    """Restart the master as soon as it has died, as a supervisor would."""
    master.kill()
    master.start()


def measure_return(master: MySQLServer, bring_back: Callable[[], None]) -> float:
    """Bring the old master back, and return the seconds for which it was writable before being fenced."""
    bringing = threading.Thread(target=bring_back, daemon=True)
    bringing.start()
    writable: list[float] = []

    def fenced() -> bool:
        if master.variable("read_only") == "0":
            writable.append(time.perf_counter())
            return False
        return True

    at = wait_for("the old master to be fenced", fenced, 0.005)
    bringing.join(60)
    time.sleep(0.5)  # let pending client writes finish
    return at - writable[0] if writable else 0.0


def report(failovers: list[Failover]) -> Figures:
    rows = {
        "write accepted elsewhere, s": [failover.write for failover in failovers],
        "all replicas under it, s": [failover.replicas for failover in failovers],
        "acknowledged writes missing": [float(failover.missing) for failover in failovers],
        "old master writable again, s": [failover.writable for failover in failovers],
        "writes it acknowledged then": [float(failover.late) for failover in failovers],
    }
    print(f"\n{len(failovers)} failovers{'':<22}{'min':>8}{'median':>8}{'max':>8}")
    for name, values in rows.items():
        figures = (min(values), statistics.median(values), max(values))
        print(f"{name:<34}" + "".join(f"{figure:>8.3f}" for figure in figures))
    return rows


if __name__ == "__main__":
    main()
