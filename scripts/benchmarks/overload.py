"""Measure failovers in a large fleet, in a mass failure and with too little CPU: ``scripts/bench overload``.

The fleet is that of ``scripts/bench fleet``. Every target is a ratio within one run.

``--against`` compares the detection of a mass failure, or with ``--cores`` the time between polls. It has no
failovers, because an overloaded older node may never complete them.
"""

from __future__ import annotations

import argparse
import random
import re
import signal
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from scripts.benchmarks.api_requests import read_for
from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from scripts.benchmarks.cpu_limit import limited_to
from scripts.benchmarks.failover import one_failover
from scripts.benchmarks.fleet import real_clusters
from scripts.benchmarks.harness import Service, Writer, wait_for, wait_settled
from scripts.benchmarks.processes import TICKS, usage_by_pid
from scripts.benchmarks.responders.fleet import Fleet
from scripts.benchmarks.responders.profiles import profile
from scripts.benchmarks.responders.staleness import longest_pauses, quantile
from scripts.benchmarks.responders.templates import Template, Templates, start_templates
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.topology import MySQLTopology

_SMALL, _PER_CLUSTER, _POLL_SECONDS, _DYING = 50, 10, 5, 0.2
_KNOWN_SECONDS, _STORM_SECONDS = 900.0, 12.0
_FAILOVERS_IN_A_STORM = ((0.1, 1.5), (1.5, 4.0))
"""The periods after a mass failure in which a real master is killed, in seconds."""
_WRITE_PAUSE_SECONDS = 0.03
"""Without it, the real clusters would take the CPU time that the node is meant to have."""
_NODE = "the node"
_FALSE_ALARM = re.compile(
    r"(?:check +|analysis +(?:Dead|Unreachable)\w+: )(127\.(?!0\.0\.1:)[\d.]+:\d+)(?!\d|: M(?:ySQL|ariaDB) )"
)


@dataclass(frozen=True, slots=True)
class _Storm:
    failover_seconds: float
    masters_seconds: float
    reply_ms: Mapping[str, float]


class _Site:
    """A node that monitors a fleet and some real clusters."""

    def __init__(self, fleet: Fleet, real: list[MySQLTopology], service: Service) -> None:
        self.fleet, self.service = fleet, service
        self._real, self._deaths = real, dict[str, str]()

    def costs(self, seconds: float) -> tuple[float, dict[str, float], float]:
        """Return the node's cores, its ms per poll by kind of process, and its MiB."""
        before, began = usage_by_pid(self.service.pid), time.monotonic()
        time.sleep(seconds)
        after, ended, ticks = usage_by_pid(self.service.pid), time.monotonic(), Counter[str]()
        for pid in before.keys() & after.keys():
            ticks.update(dict.fromkeys((after[pid].kind, _NODE), after[pid].ticks - before[pid].ticks))
        polls = sum(began < at < ended for times in self.fleet.polls().values() for at in times)
        each = {kind: 1000 * used / TICKS / polls for kind, used in ticks.items()}
        return ticks[_NODE] / TICKS / (ended - began), each, sum(use.pss for use in after.values())

    def pauses(self, seconds: float) -> tuple[float, float]:
        """Return the median and the longest time between a server's polls, once the pace has settled."""
        time.sleep(3 * _POLL_SECONDS)
        began = time.monotonic()
        time.sleep(seconds)
        polls = self.fleet.polls()
        gaps = [after - at for times in polls.values() for at, after in pairwise(times) if after > began]
        longest = max(*gaps, longest_pauses(polls, began, time.monotonic())[0][0])
        return statistics.median(gaps), longest

    def failovers(self, clusters: int) -> float:
        """Return the median time of two failovers in each of some real clusters."""
        seconds = []
        for _ in range(clusters):
            with self._writing() as fail_over:
                for _ in range(2):
                    time.sleep(random.uniform(1.0, 2.0))  # a fixed pause would sync with the node's timers
                    seconds.append(fail_over())
        return statistics.median(seconds)

    @contextmanager
    def _writing(self) -> Iterator[Callable[[], float]]:
        """Write to an unused real cluster. Yield a function that kills its master and times the failover."""
        topology = self._real.pop()
        master, servers, account = topology.master, list(topology.servers), topology.accounts.application
        writer = Writer(servers, account.user, account.password, _WRITE_PAUSE_SECONDS)

        def fail_over() -> float:
            nonlocal master
            servers.remove(master)
            result, master = one_failover(master, servers, self.service, writer, "kill", returns=False)
            if result.missing:
                sys.exit(f"bench: {result.missing} acknowledged writes were lost")
            return result.write

        wait_settled(self.service, master, servers)
        writer.start()
        try:
            wait_for("the first write", lambda: master.port in writer.first_at)
            yield fail_over
        finally:
            writer.stop()

    def storm(self) -> _Storm:
        """Let a fifth of the fleet die, and meanwhile kill the masters of any real clusters that are left."""

        def later(fail_over: Callable[[], float], period: tuple[float, float]) -> float:
            time.sleep(random.uniform(*period))
            return fail_over()

        paths = {"leader-check": "leader-check", "master": f"master/{self.fleet.masters[-1]}"}
        with ExitStack() as cleanups, ThreadPoolExecutor() as pool:
            kills = [cleanups.enter_context(self._writing()) for _ in range(len(self._real))]
            self._deaths, died = self.fleet.die(_DYING), time.perf_counter()
            reading = pool.submit(
                read_for, self.service.url.removeprefix("http://"), paths, _STORM_SECONDS, 0.02
            )
            seconds = pool.map(later, kills, _FAILOVERS_IN_A_STORM)
            seen = max(map(self._seen_dead_at, self._deaths.keys() & self.fleet.masters))
            late = {name: quantile(sorted(times), 0.99) for name, times in reading.result()[0].items()}
            return _Storm(statistics.median([*seconds] or [0.0]), seen - died, late)

    def _seen_dead_at(self, server: str) -> float:
        def is_dead() -> bool:
            instance = self.service.get(f"instance/{server.replace(':', '/')}")
            return isinstance(instance, dict) and not instance["IsLastCheckValid"]

        return wait_for(f"the failure of {server}", is_dead, 0.1, _KNOWN_SECONDS)

    def false_alarms(self) -> int:
        """Return the number of healthy simulated servers for which the log has reported a failure."""
        return len(set(_FALSE_ALARM.findall(self.service.output())) - self._deaths.keys())


class _Benchmark:
    def __init__(self, arguments: argparse.Namespace, templates: Templates, accounts: Accounts) -> None:
        self._arguments, self._templates, self._accounts = arguments, templates, accounts
        self.is_good = True

    @contextmanager
    def _site(self, servers: int, real: int) -> Iterator[_Site]:
        with ExitStack() as cleanups:
            folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="oo-", dir="/tmp")))
            fleet = cleanups.enter_context(Fleet(self._templates, servers, _PER_CLUSTER, 1))
            clusters = list(real_clusters(real, folder, self._accounts, cleanups))
            settings: dict[str, object] = {
                "InstancePollSeconds": _POLL_SECONDS,
                "MySQLTopologyUser": fleet.account.user,
                "MySQLTopologyPassword": fleet.account.password,
                "DiscoverySeeds": [*fleet.masters, *(str(cluster.master.key) for cluster in clusters)],
                "RecoverMasterClusterFilters": [r"^127\.0\.0\.1:"],  # responders cannot be changed
            }
            began = time.perf_counter()
            service = Service(folder, settings)
            cleanups.callback(service.stop)
            polled = wait_for("a poll of each server", lambda: not fleet.unpolled(), 0.2, _KNOWN_SECONDS)
            self._row(f"{servers} servers: all polled after, s", polled - began)
            time.sleep(3 + servers / 250)  # it is still storing the new servers
            try:
                yield _Site(fleet, clusters, service)
            finally:
                if self._arguments.logs:
                    self._arguments.logs.mkdir(parents=True, exist_ok=True)
                    (self._arguments.logs / f"{servers}-{folder.name}.log").write_text(service.output())

    def _row(self, name: str, value: float, base: float = 0.0, target: float = 0.0) -> None:
        """Print a figure. With ``base``, also print its ratio to that, and whether it exceeds ``target``."""
        is_missed = bool(base) and value > target * base
        self.is_good &= not is_missed
        ratio = f"{value / base:8.2f} times {base:.3g}; target {target:.2g}" if base else ""
        remark = "   MISSED" if is_missed else ""
        print(f"{name:<64}{value:>9.3f}{ratio}{remark}", flush=True)

    def run(self) -> None:
        arguments, clusters = self._arguments, self._arguments.real
        with self._site(_SMALL, clusters) as site:
            self._row("    failover, s", small := site.failovers(clusters))
        if cores := arguments.cores or self._with_full_cpu(small) * arguments.share:
            self._with_limit(small, cores)

    def compared_figures(self) -> Figures:
        arguments = self._arguments
        with self._site(arguments.servers, 0) as site:
            if arguments.cores:
                with limited_to(arguments.cores, site.service.pid):
                    median, longest = site.pauses(arguments.seconds)
                return {"median time between polls, s": [median], "longest time without a poll, s": [longest]}
            storm = site.storm()
            return {
                "until all dead masters are detected, s": [storm.masters_seconds],
                **{f"p99 of {name}, ms": [late] for name, late in storm.reply_ms.items()},
                "healthy servers called dead or unreachable": [site.false_alarms()],
            }

    def _with_full_cpu(self, small: float) -> float:
        """Return the cores that the fleet needs."""
        arguments = self._arguments
        with self._site(arguments.servers, arguments.real + len(_FAILOVERS_IN_A_STORM)) as site:
            cores, each, memory = site.costs(arguments.seconds)
            self._row("    CPU at rest, cores", cores)
            for kind, cost in sorted(each.items()):
                self._row(f"    ms per poll: {kind}", cost)
            self._row("    memory, MiB", memory)
            if arguments.profile:
                actors = {
                    pid: use.kind for pid, use in usage_by_pid(site.service.pid).items() if use.is_actor
                }
                profile(actors, arguments.profile, arguments.seconds)
            self._row("    failover, s", site.failovers(arguments.real), small, 1.5)
            storm = self._storm(site, small)
            for name, late in storm.reply_ms.items():
                self._row(f"        p99 of {name}, ms", late)
            return cores

    def _with_limit(self, small: float, cores: float) -> None:
        arguments = self._arguments
        real = arguments.real + len(_FAILOVERS_IN_A_STORM)
        with self._site(arguments.servers, real) as site, limited_to(cores, site.service.pid):
            self._row("    limited to, cores", cores)
            median, longest = site.pauses(arguments.seconds)
            self._row("    longest time without a poll, s", longest, median, 3.0)
            self._row("    failover, s", site.failovers(arguments.real), small, 4.0)
            self._storm(site, 0.0)

    def _storm(self, site: _Site, small: float) -> _Storm:
        storm = site.storm()
        self._row("    a fifth dies: failover meanwhile, s", storm.failover_seconds, small, 4.0)
        self._row("        until all dead masters are detected, s", storm.masters_seconds, _POLL_SECONDS, 2.0)
        self._row("        healthy servers ever called dead or unreachable", wrong := site.false_alarms())
        self.is_good &= not wrong
        return storm


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench overload")
    add = parser.add_argument
    add("--servers", type=int, default=5000, metavar="N", help="simulated servers (5000)")
    add(
        "--share",
        type=float,
        default=0.5,
        help="of the CPU that the fleet needs, as the limit (0.5; 0: none)",
    )
    add("--cores", type=float, default=0.0, help="measure only with this limit")
    add("--real", type=int, default=2, metavar="N", help="real clusters, of two failovers each (2)")
    add("--seconds", type=int, default=60, help="of measuring; some queries run once a minute (60)")
    add("--profile", type=Path, metavar="FOLDER", help="profile the actors at rest, into this folder")
    add("--logs", type=Path, metavar="FOLDER", help="keep the nodes' logs")
    arguments = parse_arguments(parser)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("bench: terminated"))  # so that cleanups run
    accounts, templates = Accounts.random(), dict[tuple[str, str], Template]()
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="oo-", dir="/tmp")))
        for name, mysqld in (("mysql", find_mysqld()), ("mariadb", find_mariadbd())):
            topology, found = start_templates(mysqld, folder / name, accounts)
            cleanups.callback(topology.stop)
            templates |= found
        benchmark = _Benchmark(arguments, templates, accounts)
        if arguments.against:
            run_or_compare(arguments, benchmark.compared_figures)
        else:
            benchmark.run()
    sys.exit(0 if benchmark.is_good else 1)


if __name__ == "__main__":
    main()
