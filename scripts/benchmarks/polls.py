"""Measure the cost of polling servers: ``scripts/bench polls``.

Real servers in topologies of ten are polled every second. The polls are counted in the servers' general logs,
so the node does not measure itself. The benchmark reports how punctual the polls are and, for each kind of
process, the CPU time per poll and the memory (proportional set size).
"""

from __future__ import annotations

import argparse
import re
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from datetime import datetime
from itertools import pairwise
from pathlib import Path

from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from scripts.benchmarks.harness import Service, wait_for
from scripts.benchmarks.processes import TICKS, Usage, usage_by_pid
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld, find_mariadbd, find_mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec

_PER_TOPOLOGY = 10
_PUNCTUAL = 0.1  # of the interval
_POLL = re.compile(r"^(\S*)\s.*Query\s+SELECT @@global\.server_id AS server_id", re.MULTILINE)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench polls")
    parser.add_argument("--servers", type=int, default=40, help="how many are watched, in tens (40)")
    parser.add_argument("--seconds", type=int, default=60, help="for how long it is measured (60)")
    parser.add_argument("--warm-up", type=int, default=5, help="seconds before it is measured (5)")
    parser.add_argument("--poll-seconds", type=int, default=1, help="InstancePollSeconds (1)")
    parser.add_argument("--actors", type=int, default=4, help="ProbeActorsMax (4)")
    parser.add_argument("--flavour", choices=("mysql", "mariadb"), default="mariadb")
    arguments = parse_arguments(parser)
    if arguments.servers % _PER_TOPOLOGY:
        parser.error(f"--servers {arguments.servers} is no multiple of {_PER_TOPOLOGY}")
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="op-", dir="/tmp")))
        program = find_mysqld() if arguments.flavour == "mysql" else find_mariadbd()
        topologies = list(_topologies(program, arguments.servers // _PER_TOPOLOGY, folder, cleanups))
        run_or_compare(arguments, lambda: measure(topologies, Path(tempfile.mkdtemp(dir=folder)), arguments))


def _topologies(program: Mysqld, number: int, folder: Path, cleanups: ExitStack) -> Iterator[MySQLTopology]:
    accounts = Accounts.random()
    for index in range(number):
        spec = TopologySpec(replicas=_PER_TOPOLOGY - 1)
        topology = MySQLTopology(program, folder / f"t{index}", spec, die_with_parent=True)
        topology.accounts = accounts
        cleanups.callback(topology.stop)
        yield topology.start()


def measure(topologies: Sequence[MySQLTopology], folder: Path, arguments: argparse.Namespace) -> Figures:
    servers = [server for topology in topologies for server in topology.servers]
    account = topologies[0].accounts.orchestray
    service = Service(
        folder,
        {
            "InstancePollSeconds": arguments.poll_seconds,
            "ProbeActorsMax": arguments.actors,
            "MySQLTopologyUser": account.user,
            "MySQLTopologyPassword": account.password,
            "DiscoverySeeds": [str(topology.master.key) for topology in topologies],
        },
    )
    try:

        def all_are_seen() -> bool:
            known = service.get("all-instances")
            assert isinstance(known, list)
            return len(known) == len(servers) and all(instance["IsLastCheckValid"] for instance in known)

        wait_for(f"{len(servers)} servers", all_are_seen)
        time.sleep(arguments.warm_up)  # let the new actors reach a steady state
        _general_log(servers, on=True)
        began, before = time.monotonic(), usage_by_pid(service.pid)
        time.sleep(arguments.seconds)
        elapsed, after = time.monotonic() - began, usage_by_pid(service.pid)
        _general_log(servers, on=False)
    finally:
        service.stop()
    polls = [_POLL.findall(server.general_log_file.read_text(errors="replace")) for server in servers]
    for server in servers:
        server.general_log_file.write_text("")  # for the next run
    if not any(polls):
        sys.exit("bench: the general logs show no poll")
    print(f"{len(polls)} servers ({arguments.flavour}), {arguments.actors} actors at most")
    if arguments.flavour == "mysql":  # MariaDB's log has whole seconds
        report_punctuality(polls, float(arguments.poll_seconds))
    return report_costs(sum(map(len, polls)), elapsed, before, after)


def _general_log(servers: Sequence[MySQLServer], *, on: bool) -> None:
    for server in servers:
        server.execute(f"SET GLOBAL general_log = {int(on)}")


def report_punctuality(polls: Sequence[Sequence[str]], wanted: float) -> None:
    times = [
        [datetime.fromisoformat(at.replace("Z", "+00:00")).timestamp() for at in series] for series in polls
    ]
    late = [after - before - wanted for series in times for before, after in pairwise(series)]
    if not late:
        sys.exit("bench: no server was polled twice")
    off = sorted(abs(delay) for delay in late)
    punctual = sum(delay <= _PUNCTUAL * wanted for delay in off) / len(off)
    print(f"polls within 10 % of their time {punctual:.2%}")
    print(
        f"off by {1000 * statistics.median(off):.1f} ms (median), "
        f"{1000 * off[int(len(off) * 0.99)]:.1f} at 99 %, {1000 * off[-1]:.1f} at most"
    )


def report_costs(polls: int, elapsed: float, before: dict[int, Usage], after: dict[int, Usage]) -> Figures:
    ticks: defaultdict[str, int] = defaultdict(int)
    sizes: defaultdict[str, list[float]] = defaultdict(list)
    for pid, use in after.items():
        for kind in (use.kind, "together"):
            ticks[kind] += use.ticks - (before[pid].ticks if pid in before else 0)
            sizes[kind].append(use.pss)
    print(f"{polls} polls in {elapsed:.0f} s\n")
    print("| | processes | processor time, ms a poll | % of a core | MiB together |\n|---|---|---|---|---|")
    for kind in sorted(sizes, key="together".__eq__):
        seconds = ticks[kind] / TICKS
        costs = f"{1000 * seconds / polls:.2f} | {100 * seconds / elapsed:.1f}"
        print(f"| {kind} | {len(sizes[kind])} | {costs} | {sum(sizes[kind]):.0f} |")
    kinds = sorted(sizes, key="together".__ne__)
    times = {f"CPU ms per poll, {kind}": [1000 * ticks[kind] / TICKS / polls] for kind in kinds}
    return {**times, "MiB, together": [sum(sizes["together"])]}


if __name__ == "__main__":
    main()
