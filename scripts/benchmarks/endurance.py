"""Kill the master repeatedly under write load, and measure how fast the cluster heals without an operator.

A supervisor restarts each killed server after one second, and does nothing else. A round ends when the other
two servers are semi-sync replicas of the new master. At the end, every server must have every acknowledged
write.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import time

from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.changes.healing import self_healing_cluster

_REDUNDANT_SECONDS = 30.0


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench endurance", description=__doc__)
    parser.add_argument(
        "--mariadb", action="store_true", help="rebuild with deploy/mariadb-rebuild, not CLONE"
    )
    arguments = parse_arguments(parser, rounds=50)
    run_or_compare(arguments, lambda: run(arguments))


def run(arguments: argparse.Namespace) -> Figures:
    outages, repairs = [], []
    with self_healing_cluster(find_mariadbd() if arguments.mariadb else find_mysqld()) as cluster:
        master = cluster.start_node().wait_settled()
        cluster.supervise()
        cluster.write(count=8, pause=0.01)
        for number in range(1, arguments.rounds + 1):
            began = time.monotonic()
            master.signal_kill()
            outages.append(cluster.wait_for_write())
            master = cluster.wait_settled(seconds=120)
            repairs.append(time.monotonic() - began)
            rebuilds = sum(
                "rebuild of" in line and "done in" in line for line in cluster.node.log_text.splitlines()
            )
            print(
                f"{number}: writes after {outages[-1]:.2f} s, redundant after {repairs[-1]:.1f} s; "
                f"{rebuilds} rebuilds",
                flush=True,
            )
        cluster.assert_no_data_loss()
        print(f"{len(cluster.writers.acknowledged)} acknowledged writes, none lost; equal checksums")
    for name, times in (("writes resume", outages), ("full redundancy", repairs)):
        print(f"{name}: median {statistics.median(times):.2f} s, maximum {max(times):.2f} s")
    if statistics.median(repairs) > _REDUNDANT_SECONDS:
        sys.exit(f"bench: full redundancy took more than {_REDUNDANT_SECONDS:g} s")
    return {"writes resume, s": outages, "full redundancy, s": repairs}


if __name__ == "__main__":
    main()
