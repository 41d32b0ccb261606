"""Measure the failover of many clusters whose masters die at once: scripts/bench failover --kind many.

Each cluster is a master with two replicas and lossless semi-sync. The benchmark measures the time from the
kill until each cluster accepts a write, and until each remaining replica receives from its new master. Each
cluster must end with exactly one recovery.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pymysql

from scripts.benchmarks.comparison import Figures
from scripts.benchmarks.harness import Service, wait_at_rest, wait_for
from scripts.benchmarks.processes import cpu_seconds, usage_by_pid
from scripts.benchmarks.responders.profiles import profile
from services.mysql.dialect import modern_columns
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec

_STARTED_AT_ONCE = 4
_MIB_PER_SERVER = 100
_PROFILE_SECONDS = 6
_PAUSE_SECONDS = 0.05


def run(arguments: argparse.Namespace) -> Figures:
    rounds = [_round(number, arguments) for number in range(1, arguments.rounds + 1)]
    print(f"\n{len(rounds)} × {arguments.clusters} masters{'':<18}{'min':>8}{'median':>8}{'max':>8}")
    rows = {
        "the first cluster takes writes, s": [min(times) for times in rounds],
        "half of them do, s": [statistics.median(times) for times in rounds],
        "the last one does, s": [max(times) for times in rounds],
    }
    for name, values in rows.items():
        figures = min(values), statistics.median(values), max(values)
        print(f"{name:<34}" + "".join(f"{figure:>8.3f}" for figure in figures))
    return rows


def _round(number: int, arguments: argparse.Namespace) -> list[float]:
    """Return, for each cluster, the seconds until it accepts writes again."""
    with ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="om-", dir="/tmp")))
        topologies = start_clusters(arguments.clusters, arguments.flavour, folder, cleanups)
        account = topologies[0].accounts.orchestray
        service = Service(
            folder,
            {
                "InstancePollSeconds": arguments.poll_seconds,
                "MySQLTopologyUser": account.user,
                "MySQLTopologyPassword": account.password,
                "DiscoverySeeds": [str(topology.master.key) for topology in topologies],
            },
        )
        cleanups.callback(service.stop)
        try:
            wait_for("the service to see all servers", lambda: _count_polled(service) == 3 * len(topologies))
            wait_at_rest(service)
            return _measure(number, topologies, service, arguments.profile)
        except SystemExit:
            print(service.output(), file=sys.stderr)
            raise


def start_clusters(number: int, flavour: str, folder: Path, cleanups: ExitStack) -> list[MySQLTopology]:
    """Start clusters of a master and two replicas with the same accounts, a few at a time."""
    program = find_mysqld() if flavour == "mysql" else find_mariadbd()
    spec, accounts = TopologySpec(replicas=2, semi_sync="lossless"), Accounts.random()
    memory = Path("/dev/shm")  # on one disk, the servers would slow each other and the node's store
    if memory.is_dir() and shutil.disk_usage(memory).free > number * spec.servers * _MIB_PER_SERVER * 2**20:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="om-", dir=memory)))

    def start(name: str) -> MySQLTopology:
        topology = MySQLTopology(program, folder / name, spec, die_with_parent=True)
        topology.accounts = accounts
        cleanups.callback(topology.stop)
        topology.start().master.execute("CREATE TABLE app.alive (id BIGINT PRIMARY KEY AUTO_INCREMENT)")
        return topology

    with ThreadPoolExecutor(_STARTED_AT_ONCE) as pool:
        return list(pool.map(start, [f"t{index}" for index in range(number)]))


def _count_polled(service: Service) -> int:
    known = service.get("all-instances")
    assert isinstance(known, list)
    return sum(instance["IsLastCheckValid"] for instance in known)


def _measure(
    number: int, topologies: Sequence[MySQLTopology], service: Service, folder: Path | None
) -> list[float]:
    clients = [_Client(topology) for topology in topologies]
    profiling = None
    if folder is not None:
        actors = {pid: use.kind for pid, use in usage_by_pid(service.pid).items() if use.is_actor}
        profiling = threading.Thread(target=profile, args=(actors, folder, _PROFILE_SECONDS))
        profiling.start()
        time.sleep(1.0)
    used, killed_at = cpu_seconds(service.pid), time.perf_counter()
    for topology in topologies:
        os.kill(topology.master.pid, signal.SIGKILL)
    for client in clients:
        client.start()
    try:
        wait_for("a write in each cluster", lambda: all(client.accepted for client in clients))
        used = cpu_seconds(service.pid) - used
        receiving = wait_for("the replicas", lambda: all(client.other_receives() for client in clients))
    finally:
        for client in clients:
            client.stop()
    _check_recoveries(service, topologies)
    if profiling is not None:
        profiling.join()
    times = sorted(client.accepted - killed_at for client in clients)
    print(
        f"round {number}: writes after {times[0]:.3f} s to {times[-1]:.3f} s, median "
        f"{statistics.median(times):.3f} s; all replicas after {receiving - killed_at:.3f} s; processor time "
        f"of the node until the last write {used:.2f} s",
        flush=True,
    )
    return times


class _Client:
    """A client that tries to write to each replica of a cluster in turn, until one accepts."""

    def __init__(self, topology: MySQLTopology) -> None:
        self._replicas = topology.replicas
        self._account = topology.accounts.application
        self._connections = [self._connect(replica) for replica in self._replicas]
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.accepted = 0.0
        """The time at which a write was accepted, or 0 if none was yet."""
        self.promoted: MySQLServer | None = None

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(10)

    def _run(self) -> None:
        while not self._stop.wait(_PAUSE_SECONDS):
            for server, connection in zip(self._replicas, self._connections, strict=True):
                with suppress(pymysql.Error):  # it is read-only
                    connection.query("INSERT INTO app.alive VALUES ()")
                    self.promoted, self.accepted = server, time.perf_counter()
                    return

    def _connect(self, server: MySQLServer) -> pymysql.Connection:
        return pymysql.connect(
            host=server.host, port=server.port, user=self._account.user, password=self._account.password,
            autocommit=True, connect_timeout=5, read_timeout=30, ssl_disabled=True,
        )  # fmt: skip

    def other_receives(self) -> bool:
        assert self.promoted is not None
        return all(
            _receives(replica, self.promoted) for replica in self._replicas if replica is not self.promoted
        )


def _receives(replica: MySQLServer, source: MySQLServer) -> bool:
    is_mariadb = "MariaDB" in replica.variable("version")
    row = modern_columns(replica.query(f"SHOW {'SLAVE' if is_mariadb else 'REPLICA'} STATUS")[0])
    return row["Source_Port"] == source.port and row["Replica_IO_Running"] == "Yes"


def _check_recoveries(service: Service, topologies: Sequence[MySQLTopology]) -> None:
    """Exit the benchmark unless each killed master has had exactly one recovery."""

    def ended() -> bool:
        return all(recovery["RecoveryEndTimestamp"] for recovery in _recoveries(service))

    wait_for("the end of all recoveries", ended)
    found = Counter(
        recovery["AnalysisEntry"]["AnalyzedInstanceKey"]["Port"] for recovery in _recoveries(service)
    )
    wanted = Counter(topology.master.port for topology in topologies)
    if found != wanted:
        sys.exit(f"bench: recoveries by port of the dead master are {found}, not one for each")


def _recoveries(service: Service) -> Iterator[dict[str, object]]:
    page = 0
    while True:
        found = service.get(f"audit-recovery/{page}")
        assert isinstance(found, list)
        if not found:
            return
        yield from found
        page += 1
