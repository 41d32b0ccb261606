"""Measure the monitoring of thousands of servers: ``scripts/bench fleet``.

Responders (``scripts/benchmarks/responders``) simulate the servers. Each server has its own loopback address
and replays the replies of a real one. There are also real clusters, whose masters are killed at the end.

At first all servers are up. Once the node has polled them all, some fail: they refuse connections, hang, or
drop packets. The responders record the time of each poll, so the node does not measure itself.

With ``--against``, only the CPU time and memory at rest are measured. ``--counts`` needs no node.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import signal
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from scripts.benchmarks.api_requests import read_for
from scripts.benchmarks.comparison import parse_arguments, run_or_compare
from scripts.benchmarks.failover import Failover, two_failovers
from scripts.benchmarks.harness import TABLE, Service, Writer, wait_for, wait_settled
from scripts.benchmarks.processes import TICKS, cpu_seconds, usage_by_pid
from scripts.benchmarks.responders.counts import count_work
from scripts.benchmarks.responders.fleet import Fleet
from scripts.benchmarks.responders.profiles import profile
from scripts.benchmarks.responders.resting import resting_figures
from scripts.benchmarks.responders.slopes import print_slopes
from scripts.benchmarks.responders.staleness import ages, longest_pauses, quantile
from scripts.benchmarks.responders.templates import Template, Templates, start_templates
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec

_KNOWN_SECONDS = 900.0
_FLAVOURS = {"mysql": find_mysqld, "mariadb": find_mariadbd}
_POLLS_STALE = 1.5
_MEMORY_MIB = 1536.0
_REPLY_MS = 50.0
_FAILOVER_SECONDS = 0.3
_APART_SECONDS = 0.2
_DETECTED_SECONDS = 8.0
_STORM_SECONDS = 15.0
_ROUTING_MS = 100.0
_WORST = 5
_COUNTED_ROUNDS = 12
_LINES = 60
_FREQUENT = ("check", "watching")
"""The kinds of log lines that a node prints for each dead server."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench fleet")
    parser.add_argument(
        "--servers", type=int, nargs="+", metavar="N", default=[2000],
        help="how many responders stand for (2000); with several numbers, also what more servers cost",
    )  # fmt: skip
    parser.add_argument(
        "--per-cluster", type=int, default=10, metavar="N", help="a master and N-1 replicas (10)"
    )
    parser.add_argument(
        "--flavour", choices=tuple(_FLAVOURS), action="append", help="of the clusters in turn (both)"
    )
    parser.add_argument(
        "--dead", type=int, default=20, metavar="PERCENT", help="that die once all are known (20)"
    )
    parser.add_argument(
        "--real", type=int, default=2, metavar="N", help="real clusters, of two failovers each (2)"
    )
    parser.add_argument(
        "--seconds", type=int, default=120, help="of measuring, without and with API reads (120)"
    )
    parser.add_argument("--poll-seconds", type=int, default=5, help="InstancePollSeconds (5)")
    parser.add_argument("--actors", type=int, help="ProbeActorsMax (the product's default)")
    parser.add_argument("--responders", type=int, default=1, metavar="N", help="processes that answer (1)")
    parser.add_argument(
        "--profile", type=Path, metavar="FOLDER", help="profile the actors first, into this folder"
    )
    parser.add_argument("--counts", action="store_true", help="only count reports, analyses and bytes")
    arguments = parse_arguments(parser)
    for servers in arguments.servers:
        if servers % arguments.per_cluster or arguments.per_cluster < 2:
            parser.error(f"--servers {servers} is no multiple of --per-cluster {arguments.per_cluster}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("bench: terminated"))  # so that cleanups run
    accounts, templates = Accounts.random(), dict[tuple[str, str], Template]()
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="of-", dir="/tmp")))
        for name in arguments.flavour or _FLAVOURS:
            topology, found = start_templates(_FLAVOURS[name](), folder / name, accounts)
            cleanups.callback(topology.stop)
            templates |= found
        if arguments.counts or arguments.against:
            fleets = [
                cleanups.enter_context(Fleet(templates, size, arguments.per_cluster, arguments.responders))
                for size in sorted(arguments.servers)
            ]
            _measure_rest(arguments, fleets, folder)
            return
        runs = [_run(arguments, servers, templates, accounts, folder) for servers in arguments.servers]
    if len(set(arguments.servers)) > 1:
        print_slopes({run.servers: run.costs for run in runs})
    sys.exit(0 if all(run.is_good for run in runs) else 1)


def _measure_rest(arguments: argparse.Namespace, fleets: Sequence[Fleet], folder: Path) -> None:
    if arguments.counts:
        for fleet in fleets:
            print(f"{fleet.size} servers, polled {_COUNTED_ROUNDS} times each:")
            for name, count in asyncio.run(count_work(fleet, _COUNTED_ROUNDS)).items():
                print(f"    {name:<44}{count:>10}")
        return
    settings = {"InstancePollSeconds": arguments.poll_seconds, "ProbeActorsMax": arguments.actors or 0}
    run_or_compare(arguments, lambda: resting_figures(fleets, settings, folder, arguments.seconds))


def _run(
    arguments: argparse.Namespace, servers: int, templates: Templates, accounts: Accounts, folder: Path
) -> Run:
    own = folder / str(servers)
    own.mkdir()
    with (
        Fleet(templates, servers, arguments.per_cluster, arguments.responders) as fleet,
        ExitStack() as cleanups,
    ):
        real = list(real_clusters(arguments.real, own, accounts, cleanups))
        run = Run(arguments, fleet, real, own)
        run.measure()
    return run


def real_clusters(
    number: int, folder: Path, accounts: Accounts, cleanups: ExitStack
) -> Iterator[MySQLTopology]:
    for index in range(number):
        spec = TopologySpec(semi_sync="lossless")
        topology = MySQLTopology(find_mysqld(), folder / f"r{index}", spec, die_with_parent=True)
        topology.accounts = accounts
        cleanups.callback(topology.stop)
        topology.start().master.execute(TABLE)
        yield topology


class Run:
    """One benchmark run, in which a node monitors the fleet and the real clusters."""

    def __init__(
        self, arguments: argparse.Namespace, fleet: Fleet, real: Sequence[MySQLTopology], folder: Path
    ) -> None:
        self._arguments = arguments
        self._fleet = fleet
        self._real = real
        self.servers = fleet.size
        self.is_good = True
        """Whether all targets were met."""
        self.costs: dict[str, tuple[float, float]] = {}
        self._deaths: dict[str, str] = {}
        self._began = time.perf_counter()
        settings: dict[str, object] = {
            "InstancePollSeconds": arguments.poll_seconds,
            **fleet.settings,
            "DiscoverySeeds": [*fleet.masters, *(str(topology.master.key) for topology in real)],
        }
        if arguments.actors:
            settings["ProbeActorsMax"] = arguments.actors
        self._service = Service(folder, settings)

    def measure(self) -> None:
        try:
            self._measure_discovery()
            self._measure_idle_cpu()
            self._measure_mass_failure()
            if self._arguments.profile:
                actors = {
                    pid: use.kind for pid, use in usage_by_pid(self._service.pid).items() if use.is_actor
                }
                profile(actors, self._arguments.profile, self._arguments.seconds)
            self._measure_steady_state()
            self._measure_api()
            self._measure_failovers()
        except BaseException:
            self._print_log()
            raise
        finally:
            self._service.stop()
        connections, statements, refused = self._fleet.counts()
        print(f"responders: {connections} connections, {statements} different statements")
        for text, times in refused.most_common(_WORST):
            print(f"refused {times} times: {text}")

    def _print_log(self) -> None:
        """Print the end of the node's log, without the lines about each dead server."""
        lines = self._service.output().splitlines()
        relevant = [line for line in lines if line[9:].split(" ")[0] not in _FREQUENT]
        print(*relevant[-_LINES:], sep="\n", file=sys.stderr)

    def _row(self, name: str, figure: str, *, missed: str = "") -> None:
        """Print a result. ``missed`` is the target, if it was not met."""
        self.is_good = self.is_good and not missed
        print(f"{name:<48}{figure:>10}{f'   target: {missed}' if missed else ''}", flush=True)

    def _measure_discovery(self) -> None:
        total = self.servers + sum(len(topology.servers) for topology in self._real)
        load = os.getloadavg()[0]
        print(f"{total} servers, InstancePollSeconds {self._arguments.poll_seconds}; load before {load:.1f}")
        polled = wait_for("a poll of each", lambda: not self._fleet.unpolled(), 0.2, _KNOWN_SECONDS)
        self._row("start of the node until all are polled, s", f"{polled - self._began:.1f}")
        known = wait_for(
            "all in the API", lambda: self._count_instances() == (total, total), 1.0, _KNOWN_SECONDS
        )
        self._row("and until the API has them, s", f"{known - self._began:.1f}")

    def _count_instances(self) -> tuple[int, int]:
        """Return the number of known servers, and the number whose last poll succeeded."""
        known = self._service.get("all-instances")
        assert isinstance(known, list)
        return len(known), sum(entry["IsLastCheckValid"] for entry in known)

    def _measure_mass_failure(self) -> None:
        if not self._arguments.dead:
            return
        master = self._real[0].master.key if self._real else self._fleet.masters[0]
        paths = {"leader-check": "leader-check", "master": f"master/{master}"}
        address = self._service.url.removeprefix("http://")
        self._deaths = self._fleet.die(self._arguments.dead / 100)
        died = time.perf_counter()
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(read_for, address, paths, _STORM_SECONDS, 0.02)
            seen = wait_for("the dead", lambda: self._deaths.keys() <= self._dead(), 0.5, _KNOWN_SECONDS)
        missed = f"under {_DETECTED_SECONDS:g}" if seen - died > _DETECTED_SECONDS else ""
        self._row(
            f"{len(self._deaths)} die: until all are seen as dead, s", f"{seen - died:.1f}", missed=missed
        )
        for name, taken in reading.result()[0].items():
            late = quantile(sorted(taken), 0.99)
            missed = f"under {_ROUTING_MS:g}" if late > _ROUTING_MS else ""
            self._row(f"    {name} meanwhile, ms: 99 %", f"{late:.0f}", missed=missed)
        wrong = len(self._dead() - self._deaths.keys())
        self._row("    living servers seen as dead afterwards", str(wrong), missed="0" if wrong else "")
        time.sleep(min(15.0, self._arguments.seconds))

    def _dead(self) -> set[str]:
        problems = self._service.get("problems")
        assert isinstance(problems, list)
        return {
            "{Hostname}:{Port}".format(**entry["Key"]) for entry in problems if not entry["IsLastCheckValid"]
        }

    def _measure_idle_cpu(self) -> None:
        """Report the node's CPU use while all servers are up."""
        seconds = min(30, self._arguments.seconds)
        time.sleep(seconds)  # it is still storing the new servers
        used = cpu_seconds(self._service.pid)
        time.sleep(seconds)
        self._row("CPU at rest, cores", f"{(cpu_seconds(self._service.pid) - used) / seconds:.2f}")

    def _measure_steady_state(self) -> None:
        """Report CPU and memory use by kind of process, during a period without new failures."""
        before, responders = usage_by_pid(self._service.pid), self._fleet.cpu_seconds()
        began, used = time.monotonic(), cpu_seconds(self._service.pid)
        time.sleep(self._arguments.seconds)
        ended, used = time.monotonic(), cpu_seconds(self._service.pid) - used
        responders, after = self._fleet.cpu_seconds() - responders, usage_by_pid(self._service.pid)
        polls = max(1, self._report_poll_ages(began, ended))
        memory = sum(use.pss for use in after.values())
        by_kind: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
        for pid, use in after.items():
            ticks = use.ticks - (before[pid].ticks if pid in before else 0)
            by_kind[use.kind].append((ticks / TICKS, use.pss))
        rows = [
            (kind, len(found), sum(seconds for seconds, _ in found), sum(size for _, size in found))
            for kind, found in sorted(by_kind.items())
        ]
        rows += [
            ("the node", len(after), used, memory),
            ("responders", self._arguments.responders, responders, 0.0),
        ]
        print(f"{'':<48}{'processes':>10}{'% of a core':>13}{'ms a poll':>11}{'PSS, MiB':>10}")
        for kind, number, seconds, size in rows:
            share, each = 100 * seconds / (ended - began), 1000 * seconds / polls
            self.costs[kind] = share, size
            print(f"    {kind:<44}{number:>10}{share:>13.1f}{each:>11.2f}{size:>10.0f}")
        waited = sum(use.waited - (before[pid].waited if pid in before else 0) for pid, use in after.items())
        self._row("its threads waited for a processor, % of a core", f"{100 * waited / (ended - began):.1f}")
        missed = f"under {_MEMORY_MIB:g}" if memory > _MEMORY_MIB else ""
        self._row("memory of the node, MiB", f"{memory:.0f}", missed=missed)

    def _report_poll_ages(self, began: float, ended: float) -> int:
        """Report the age of the healthy servers' last polls in this period. Return their number of polls."""
        polls = {name: times for name, times in self._fleet.polls().items() if name not in self._deaths}
        found, limit = ages(polls, began, ended), _POLLS_STALE * self._arguments.poll_seconds
        late = quantile(found, 0.99)
        self._row("time since the last poll, s: median", f"{statistics.median(found):.2f}")
        self._row("    99 %", f"{late:.2f}", missed=f"under {limit:g}" if late > limit else "")
        if late > limit:
            for pause, name in longest_pauses(polls, began, ended)[:_WORST]:
                print(f"        {name} was not polled for {pause:.1f} s")
        return sum(began < at < ended for times in polls.values() for at in times)

    def _measure_api(self) -> None:
        """Report API latency, and the age of the polls under that load."""
        cluster = self._fleet.clusters[-1]
        paths = {
            "clusters-info": "clusters-info",
            "problems": "problems",
            "search": f"search?s={cluster.master.host.rpartition('.')[0]}.",
            "instance": f"instance/{cluster.master.host}/{cluster.master.port}",
            "all-instances": "all-instances",
        }
        began = time.monotonic()
        address = self._service.url.removeprefix("http://")
        times, bodies = read_for(address, paths, self._arguments.seconds, _APART_SECONDS)
        self._report_poll_ages(began, time.monotonic())
        for name, taken in times.items():
            middle, late = statistics.median(taken), quantile(sorted(taken), 0.95)
            missed = f"under {_REPLY_MS:g}" if middle > _REPLY_MS else ""
            self._row(f"{name}, ms: median", f"{middle:.1f}", missed=missed)
            self._row("    95 %", f"{late:.1f}")
        shown = sorted(
            entry["SecondsSinceLastSeen"]["Int64"]
            for entry in json.loads(bodies["all-instances"])
            if f"{entry['Key']['Hostname']}:{entry['Key']['Port']}" not in self._deaths
        )
        late, limit = quantile(shown, 0.99), _POLLS_STALE * self._arguments.poll_seconds
        missed = f"under {limit:g}" if late > limit else ""
        self._row("SecondsSinceLastSeen in the API: 99 %", f"{late}", missed=missed)

    def _measure_failovers(self) -> None:
        found = [result for topology in self._real for result in self._failovers(topology)]
        if found:
            middle = statistics.median(result.write for result in found)
            missed = f"under {_FAILOVER_SECONDS:g}" if middle > _FAILOVER_SECONDS else ""
            self._row(f"{len(found)} masters killed; writes after, s: median", f"{middle:.3f}", missed=missed)
            self._row("    at most", f"{max(result.write for result in found):.3f}")
            if missed:
                self._print_log()

    def _failovers(self, topology: MySQLTopology) -> Iterator[Failover]:
        account = topology.accounts.application
        writer = Writer(list(topology.servers), account.user, account.password)
        wait_settled(self._service, topology.master, list(topology.servers))
        try:
            yield from two_failovers(topology, self._service, writer, "kill")
        finally:
            writer.stop()


if __name__ == "__main__":
    main()
