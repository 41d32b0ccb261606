"""Measure how long a crashed MySQL master takes to protect commits again, by a rewind and by CLONE.

The cluster is a pair. The time runs from the moment at which the restarted server accepts connections until
it acknowledges as a replica. CLONE's time includes the restart that it needs.
"""

from __future__ import annotations

import argparse
import contextlib
import re
import statistics
import time

import pymysql

from services.sandbox.binaries import find_mysqld
from services.sandbox.server import MySQLServer
from tests.support.changes.healing import SelfHealingCluster, self_healing_cluster

_ROW = "REPEAT(SHA2({}, 256), 16384)"  # 1 MiB
_BINLOG_MB = 1000
_LIMIT_SECONDS = 600


def fill(cluster: SelfHealingCluster, first: int, end: int) -> None:
    """Insert the same rows on each server, which leaves the binary logs small."""
    inserts = [f"INSERT INTO app.big VALUES ({row}, {_ROW.format(row)})" for row in range(first, end)]
    for server in cluster.servers:
        locked = server.variable("super_read_only")
        lock = f"SET GLOBAL super_read_only = {locked}"
        server.execute("SET GLOBAL super_read_only = 0", "SET sql_log_bin = 0", *inserts, lock)


def grow_binary_log(cluster: SelfHealingCluster) -> None:
    """Put the crash at the end of one large file. An update logs its row twice."""
    changes = (
        f"UPDATE app.big SET v = {_ROW.format(-turn)} WHERE id = 0" for turn in range(1, _BINLOG_MB // 2)
    )
    cluster.master().execute("FLUSH BINARY LOGS", *changes)
    cluster.synchronise()


def acknowledges(server: MySQLServer) -> bool:
    with contextlib.suppress(pymysql.Error, OSError):
        return server.status("Rpl_semi_sync_replica_status") == "ON"
    return False


def measure(cluster: SelfHealingCluster, method: str) -> float:
    cluster.reload(RejoinByRewind=method == "rewind")
    old, done = cluster.wait_settled(), re.compile(rf"{method} of \S+ done in")
    before = len(done.findall(cluster.node.log_text))
    cluster.crash_with_unreplicated_commit(old)
    cluster.master()
    old.start(_LIMIT_SECONDS)
    began = time.perf_counter()
    supervisor = cluster.supervise(old, delay=0.1)
    while not acknowledges(old) and time.perf_counter() < began + _LIMIT_SECONDS:
        time.sleep(0.05)
    seconds = time.perf_counter() - began
    cluster.wait_settled()
    supervisor.stop()
    cluster.until(lambda: len(done.findall(cluster.node.log_text)) > before)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench rejoin", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="crashes for each figure (3)")
    parser.add_argument(
        "--large", type=int, default=2000, metavar="MB", help="the larger size of data (2000)"
    )
    arguments = parser.parse_args()
    medians: dict[tuple[str, int], float] = {}
    with self_healing_cluster(find_mysqld(), 1) as cluster:
        cluster.master().execute("CREATE TABLE app.big (id INT PRIMARY KEY, v LONGBLOB)")
        cluster.start_node().wait_settled()
        for first, size in ((0, 100), (100, arguments.large)):
            fill(cluster, first, size)
            for method in ("rewind", "rebuild"):
                times = [measure(cluster, method) for _ in range(arguments.rounds)]
                medians[method, size] = statistics.median(times)
                print(
                    f"{method}, {size} MB of data: {', '.join(f'{one:.2f}' for one in times)} s", flush=True
                )
        grow_binary_log(cluster)
        print(f"rewind, {_BINLOG_MB} MB of binary log: {measure(cluster, 'rewind'):.2f} s")
    large = medians["rewind", arguments.large]
    print(
        f"rewind at {arguments.large} MB against 100 MB: {large / medians['rewind', 100]:.2f} times as long"
    )
    clone = medians["rebuild", arguments.large]
    print(f"CLONE against rewind at {arguments.large} MB: {clone / large:.1f} times as long")


if __name__ == "__main__":
    main()
