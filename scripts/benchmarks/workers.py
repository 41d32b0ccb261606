"""Measure the head's CPU when Ray workers poll most of a fleet: ``scripts/bench workers``."""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from scripts.benchmarks.harness import wait_for
from scripts.benchmarks.processes import TICKS, Usage, usage_by_pid
from scripts.benchmarks.responders.fleet import Fleet
from scripts.benchmarks.responders.templates import start_templates
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import find_mysqld
from tests.support.nodes.ray_cluster import ray_cluster

_PER_CLUSTER, _POLL_SECONDS, _KNOWN_SECONDS = 10, 5, 900.0


def _usage(pids: Iterable[int]) -> dict[int, Usage]:
    return {pid: use for root in pids for pid, use in usage_by_pid(root).items()}


def _measure(fleet: Fleet, arguments: argparse.Namespace, cleanups: ExitStack) -> None:
    settings = {
        "InstancePollSeconds": _POLL_SECONDS,
        "MySQLTopologyUser": fleet.account.user,
        "MySQLTopologyPassword": fleet.account.password,
        "DiscoverySeeds": list(fleet.masters),
    }
    cluster = cleanups.enter_context(ray_cluster(settings)).start()
    hosts = {"head": cluster.head}
    for number in range(1, arguments.workers + 1):
        hosts[f"worker {number}"] = cluster.add_worker(f"127.0.0.{11 + number}")
    wait_for("a poll of each server", lambda: not fleet.unpolled(), 0.5, _KNOWN_SECONDS)
    time.sleep(arguments.warm_up)
    before = {name: _usage(unit.tracker.processes()) for name, unit in hosts.items()}
    began = time.monotonic()
    time.sleep(arguments.seconds)
    after, ended = {name: _usage(used) for name, used in before.items()}, time.monotonic()
    polls = sum(began < at < ended for times in fleet.polls().values() for at in times)
    print(f"{polls / (ended - began):.0f} polls a second, of {arguments.servers / _POLL_SECONDS:.0f} due")
    for name, used in after.items():
        cores = Counter[str]()
        for pid in used.keys() & before[name].keys():
            cores[used[pid].kind] += used[pid].ticks - before[name][pid].ticks
        for kind, ticks in (*sorted(cores.items()), ("all", cores.total())):
            each = 1000 * ticks / TICKS / (ended - began) / arguments.servers
            print(f"{name + ': ' + kind:<48}{each:>8.3f} cores per 1,000 servers")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench workers")
    parser.add_argument("--servers", type=int, default=3000, metavar="N", help="simulated servers (3000)")
    parser.add_argument("--workers", type=int, default=2, metavar="N", help="Ray workers on this host (2)")
    parser.add_argument(
        "--warm-up", type=int, default=60, metavar="SECONDS", help="for the probes to move (60)"
    )
    parser.add_argument("--seconds", type=int, default=30, help="of measuring (30)")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("bench: terminated"))  # so that cleanups run
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="ow-", dir="/tmp")))
        topology, templates = start_templates(find_mysqld(), folder / "mysql", Accounts.random())
        cleanups.callback(topology.stop)
        fleet = cleanups.enter_context(Fleet(templates, arguments.servers, _PER_CLUSTER, 1))
        _measure(fleet, arguments, cleanups)


if __name__ == "__main__":
    main()
