"""Measure a node's startup time and resource use: ``scripts/bench start``.

The benchmark reports the wall time and CPU time from the start of ``orchestray serve`` until ``lb-check``
succeeds, and until all servers have been polled. It then reports the idle node's CPU time, and its memory
(proportional set size) by kind of process. ``--seconds 0`` leaves that out.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from scripts.benchmarks.harness import Service, wait_for
from scripts.benchmarks.processes import cpu_seconds, memory_by_kind
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec

_SETTLE_SECONDS = 10.0


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench start")
    parser.add_argument("--clusters", type=int, default=1, metavar="N", help="how many are watched (1)")
    parser.add_argument("--replicas", type=int, default=3, metavar="N", help="of each master (3)")
    parser.add_argument("--flavour", choices=("mysql", "mariadb"), default="mysql")
    parser.add_argument("--actors", type=int, default=0, help="ProbeActorsMax (0: as the host has room)")
    parser.add_argument("--busy", type=int, default=0, metavar="N", help="loops that take the processors (0)")
    parser.add_argument("--seconds", type=int, default=30, help="how long the node rests at the end (30)")
    arguments = parse_arguments(parser, rounds=5)
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="os-", dir="/tmp")))
        topologies = list(_topologies(arguments, folder, cleanups))
        run_or_compare(arguments, lambda: _run(topologies, folder, arguments))


def _run(topologies: list[MySQLTopology], folder: Path, arguments: argparse.Namespace) -> Figures:
    rounds, resting = [], dict[str, list[float]]()
    for number in range(1, arguments.rounds + 1):
        with ExitStack() as cleanups, _busy(arguments.busy):
            service, times = _start(topologies, Path(tempfile.mkdtemp(dir=folder)), arguments, cleanups)
            if number == arguments.rounds and arguments.seconds:
                resting = _report_rest(service, arguments.seconds)
        rounds.append(times)
        print(f"round {number}: " + ", ".join(f"{value:.2f}" for value in times), flush=True)
    return {**_report(rounds), **resting}


def _topologies(arguments: argparse.Namespace, folder: Path, cleanups: ExitStack) -> Iterator[MySQLTopology]:
    server = find_mysqld() if arguments.flavour == "mysql" else find_mariadbd()
    accounts = Accounts.random()
    for number in range(arguments.clusters):
        spec = TopologySpec(replicas=arguments.replicas)
        topology = MySQLTopology(server, folder / f"t{number}", spec, die_with_parent=True)
        topology.accounts = accounts
        cleanups.callback(topology.stop)
        yield topology.start()


@contextmanager
def _busy(loops: int) -> Iterator[None]:
    running = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(loops)]
    try:
        yield
    finally:
        for process in running:
            process.kill()
            process.wait()


def _start(
    topologies: list[MySQLTopology], folder: Path, arguments: argparse.Namespace, cleanups: ExitStack
) -> tuple[Service, tuple[float, float, float, float]]:
    """Return a new node, and the wall and CPU seconds until it is reachable, and has polled all servers."""
    account = topologies[0].accounts.orchestray
    number = len(topologies) * (arguments.replicas + 1)
    began = time.perf_counter()
    service = Service(
        folder,
        {
            "MySQLTopologyUser": account.user,
            "MySQLTopologyPassword": account.password,
            "DiscoverySeeds": [str(topology.master.key) for topology in topologies],
            "ProbeActorsMax": arguments.actors,
        },
    )
    cleanups.callback(service.stop)
    reachable, used = time.perf_counter() - began, cpu_seconds(service.pid)
    seen = wait_for(f"{number} servers", lambda: _polled(service) == number) - began
    return service, (reachable, used, seen, cpu_seconds(service.pid))


def _polled(service: Service) -> int:
    known = service.get("all-instances")
    assert isinstance(known, list)
    return sum(instance["IsLastCheckValid"] for instance in known)


def _report_rest(service: Service, seconds: int) -> dict[str, list[float]]:
    time.sleep(_SETTLE_SECONDS)
    began, used = time.perf_counter(), cpu_seconds(service.pid)
    time.sleep(seconds)
    used = (cpu_seconds(service.pid) - used) / (time.perf_counter() - began)
    memory = memory_by_kind(service.pid)
    total = sum(map(sum, memory.values()))
    print(f"\nat rest: {100 * used:.1f} % of a core, {total:.0f} MiB")
    for kind, sizes in sorted(memory.items()):
        print(f"  {kind:<28}{len(sizes):>3} × {statistics.median(sizes):.0f} MiB")
    return {"at rest: % of a core": [100 * used], "at rest: MiB": [total]}


def _report(rounds: list[tuple[float, float, float, float]]) -> Figures:
    print(f"\n{'s':<44}{'min':>8}{'median':>8}{'max':>8}")
    names = (
        "lb-check is reachable",
        "  CPU time until it is reachable",
        "all servers are seen",
        "  CPU time until they are seen",
    )
    rows = dict(zip(names, zip(*rounds, strict=True), strict=True))
    for name, values in rows.items():
        figures = min(values), statistics.median(values), max(values)
        print(f"{name:<44}" + "".join(f"{figure:>8.2f}" for figure in figures))
    return rows


if __name__ == "__main__":
    main()
