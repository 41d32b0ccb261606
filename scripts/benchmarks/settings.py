"""Measure how much each setting of the setup plan slows down a write load.

sysbench writes to a master with one replica, both on disk. The settings are applied one at a time, and each
result is compared with the previous one. Every round repeats the whole series, so that changes in the
machine's speed affect all settings equally.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from dataclasses import dataclass, replace
from pathlib import Path

from scripts.benchmarks.harness import cluster, wait_for
from services.sandbox.topology import MySQLTopology, TopologySpec

_OPTIONS = {"innodb-buffer-pool-size": "256M", "innodb-log-buffer-size": "16M"}
_REDO_LOG = {"mysql": {"innodb-redo-log-capacity": "256M"}, "mariadb": {"innodb-log-file-size": "256M"}}
_CATCH_UP_SECONDS = 600
_SYNCS = 500


@dataclass(frozen=True, slots=True)
class _State:
    logs_updates: bool = False
    sync_binlog: int = 0
    is_lossless: bool = False
    sync_relay_log: int = 10_000


_CHANGES = {
    "asynchronous, binary log not synced": {},
    "+ log_replica_updates": {"logs_updates": True},
    "+ sync_binlog = 1": {"sync_binlog": 1},
    "+ lossless semi-sync": {"is_lossless": True},
    "+ sync_relay_log = 1 (not in the plan)": {"sync_relay_log": 1},
}


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench settings", description=__doc__)
    parser.add_argument("--flavour", choices=("mysql", "mariadb"), default="mysql")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=10, help="duration of each sysbench run")
    parser.add_argument("--threads", type=int, default=16, help="number of sysbench clients")
    arguments = parser.parse_args()
    if min(arguments.rounds, arguments.seconds, arguments.threads) < 1:
        parser.error("--rounds, --seconds and --threads must be at least 1")
    if shutil.which("sysbench") is None:
        sys.exit("bench: settings needs sysbench on PATH")
    spec = TopologySpec(replicas=1, semi_sync="lossless", options=_OPTIONS | _REDO_LOG[arguments.flavour])
    results = defaultdict[str, list[tuple[float, float]]](list)
    with cluster(arguments.flavour, spec) as (topology, folder, _):
        print(f"{topology.master.variable('version')}; one disk sync takes {_sync_ms(folder):.2f} ms")
        _sysbench(topology, "prepare", timeout=_CATCH_UP_SECONDS)
        load = f"--threads={arguments.threads}", f"--time={arguments.seconds}", "run"
        _sysbench(topology, *load, timeout=arguments.seconds + 60)  # or the first state has cold caches
        for number in range(1, arguments.rounds + 1):
            state = _State()
            for name, change in _CHANGES.items():
                state = replace(state, **change)
                _apply(topology, state)
                rate, latency = _figures(_sysbench(topology, *load, timeout=arguments.seconds + 60))
                results[name].append((rate, latency))
                print(f"round {number}: {name}: {rate:.0f} transactions/s, {latency:.1f} ms", flush=True)
    _print_table(results)


def _apply(topology: MySQLTopology, state: _State) -> None:
    master, (replica,), flavour = topology.master, topology.replicas, topology.flavour
    replica.execute("SET GLOBAL sync_relay_log = 10000")  # or catching up would be slow
    executed = master.variable(flavour.executed)
    wait_for("the replica", lambda: replica.variable(flavour.executed) == executed, limit=_CATCH_UP_SECONDS)
    if replica.variable(flavour.to_dialect("log_replica_updates")) != str(int(state.logs_updates)):
        option = "log-slave-updates" if flavour.has_old_words else "log-replica-updates"
        replica.options[option] = "ON" if state.logs_updates else "OFF"
        replica.restart()
    wait_for("the replica's connection", lambda: master.status(flavour.semi_sync_clients) != "0")
    for server in topology.servers:
        server.execute(f"SET GLOBAL sync_binlog = {state.sync_binlog}")
    replica.execute(f"SET GLOBAL sync_relay_log = {state.sync_relay_log}")
    master.execute(f"SET GLOBAL {flavour.semi_sync_source.replace('-', '_')} = {int(state.is_lossless)}")


def _sysbench(topology: MySQLTopology, *words: str, timeout: float) -> str:
    master, account = topology.master, topology.accounts.application
    command = [
        "sysbench", "oltp_write_only", f"--mysql-host={master.host}", f"--mysql-port={master.port}",
        f"--mysql-user={account.user}", f"--mysql-password={account.password}", "--mysql-db=app",
        "--table-size=50000", *words,
    ]  # fmt: skip
    try:
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=timeout)
    except subprocess.TimeoutExpired:  # its message would show the password
        sys.exit(f"bench: sysbench did not end within {timeout:g} s")
    if done.returncode:
        sys.exit(f"bench: sysbench failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def _figures(report: str) -> tuple[float, float]:
    """Return the transactions per second and the mean latency in milliseconds."""
    found = re.search(r"transactions:.*?\(([\d.]+) per sec.*?avg: +([\d.]+)", report, re.DOTALL)
    if found is None:
        sys.exit(f"bench: sysbench printed no figures:\n{report}")
    return float(found[1]), float(found[2])


def _sync_ms(folder: Path) -> float:
    with (folder / "sync").open("wb", buffering=0) as file:
        began = time.perf_counter()
        for _ in range(_SYNCS):
            file.write(bytes(512))
            os.fdatasync(file.fileno())
        return (time.perf_counter() - began) * 1000 / _SYNCS


def _print_table(results: dict[str, list[tuple[float, float]]]) -> None:
    print(
        f"\n{'medians; ratios to the line above':<40}{'trans./s':>10}{'ratio':>8}{'mean ms':>10}{'ratio':>8}"
    )
    before = None
    for name, runs in results.items():
        rate, latency = map(statistics.median, zip(*runs, strict=True))
        ratios = (f"{rate / before[0]:.2f}", f"{latency / before[1]:.2f}") if before else ("", "")
        print(f"{name:<40}{rate:>10.0f}{ratios[0]:>8}{latency:>10.1f}{ratios[1]:>8}")
        before = rate, latency


if __name__ == "__main__":
    main()
