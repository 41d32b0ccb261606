"""Shared parts of the benchmarks: a node, a cluster, a writing client and wait functions."""

from __future__ import annotations

import contextlib
import itertools
import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pymysql

from scripts.benchmarks.processes import cpu_seconds
from services.host.ports import free_port
from services.mysql.dialect import modern_columns
from services.sandbox.accounts import Account
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.hosts.distant_hosts import distant_namespaces
from tests.support.hosts.namespaces import Namespace, switched_namespaces, why_no_namespaces
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.nodes.node import ORCHESTRAY

_READ_ONLY = (1290, 1836)
TABLE = "CREATE TABLE app.acknowledged (id BIGINT PRIMARY KEY)"
"""The table into which `Writer` inserts."""
_WRITE = "INSERT INTO app.acknowledged (id) VALUES (%s)"
_LIMIT_SECONDS = 60.0
_FROM_ANY_HOST = {"AuthenticationMethod": "proxy", "AuthProxies": ["0.0.0.0/0"]}
_IDLE_CORES = 0.25
"""The CPU use below which a node counts as idle. Monitoring four servers takes less."""


class Writer:
    """One client for each server, which writes whenever it can and records the acknowledged writes."""

    def __init__(self, servers: list[MySQLServer], user: str, password: str, pause: float = 0.001) -> None:
        self._login, self._pause = (user, password), pause
        self._stop = threading.Event()
        self._rows = itertools.count(1)  # never reused: a failed INSERT may have been committed
        self.acknowledged: dict[int, tuple[int, float]] = {}  # row -> port of the server, time
        self._last = 0.0  # time of the latest acknowledged write
        self.first_at: dict[int, float] = {}  # port -> time of its first acknowledged write
        self._threads = [
            threading.Thread(target=self._run, args=(server,), daemon=True) for server in servers
        ]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            if thread.ident is not None:  # it was started
                thread.join(10)

    def late(self, port: int, since: float, present: set[int]) -> int:
        """Count the writes that a server has acknowledged after ``since`` and that are not ``present``.

        A write in flight may be acknowledged late because a replica had received it, but then it is present.
        """
        found = dict(self.acknowledged).items()
        return sum(by == port and at > since and row not in present for row, (by, at) in found)

    def _run(self, server: MySQLServer) -> None:
        connection: pymysql.Connection | None = None
        while not self._stop.is_set():
            row = next(self._rows)
            try:
                connection = connection or self._connect(server)
                with connection.cursor() as cursor:
                    cursor.execute(_WRITE, (row,))
            except (pymysql.Error, OSError) as error:
                if not (error.args and error.args[0] in _READ_ONLY):  # then the connection is fine
                    connection = None
                # Retry less often while another server accepts writes, to avoid adding load.
                time.sleep(0.01 if time.perf_counter() - self._last > 0.019 + self._pause else 0.05)
            else:
                now = self._last = time.perf_counter()
                self.acknowledged[row] = server.port, now
                self.first_at.setdefault(server.port, now)
                time.sleep(self._pause)

    def _connect(self, server: MySQLServer) -> pymysql.Connection:
        return pymysql.connect(
            host=server.host, port=server.port, user=self._login[0], password=self._login[1],
            autocommit=True, connect_timeout=1, read_timeout=10, ssl_disabled=True,
        )  # fmt: skip


class Service:
    """An ``orchestray serve`` process on a free port, with the settings that all benchmarks need."""

    def __init__(
        self,
        folder: Path,
        settings: dict[str, object],
        host: Namespace | None = None,
        *,
        dashboard: bool = False,
    ) -> None:
        self.url = f"http://{host.address if host else '127.0.0.1'}:{free_port()}"
        config = folder / "orchestray.json"
        config.write_text(
            json.dumps(
                {
                    "BackendDB": "sqlite",
                    "SQLite3DataFile": str(folder / "orchestray.db"),
                    "ListenAddress": self.url.removeprefix("http://"),
                    "RecoverMasterClusterFilters": ["*"],
                    "RecoveryPeriodBlockSeconds": 1,
                    **(_FROM_ANY_HOST if host else {}),
                    **settings,
                }
            )
        )
        config.chmod(0o600)
        self._log = (folder / "serve.log").open("w+b")
        command_prefix = host.command_prefix if host else ()
        options = ["--config", str(config)]
        if dashboard:
            options.append("--dashboard")
        self._process = subprocess.Popen(
            [*command_prefix, sys.executable, ORCHESTRAY, "serve", *options],
            stdout=self._log, stderr=subprocess.STDOUT,
        )  # fmt: skip
        try:
            wait_for("the API", lambda: self.get("lb-check") == "OK")
        except SystemExit:
            print(self.output(), file=sys.stderr)
            self.stop()
            raise

    def get(self, path: str) -> object:
        request = urllib.request.Request(f"{self.url}/api/{path}", headers={"X-Forwarded-User": "bench"})
        with urllib.request.urlopen(request, timeout=20) as reply:
            return json.load(reply)

    @property
    def pid(self) -> int:
        return self._process.pid

    def output(self) -> str:
        """Return everything that the node has printed so far."""
        self._log.seek(0)
        return self._log.read().decode(errors="replace")

    def stop(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        self._process.wait(30)
        self._log.close()


def wait_for(
    what: str, condition: Callable[[], bool], pause: float = 0.05, limit: float = _LIMIT_SECONDS
) -> float:
    """Wait for the condition, and return the time at which it was met. Exit the benchmark on a timeout."""
    deadline = time.perf_counter() + limit
    while time.perf_counter() < deadline:
        with contextlib.suppress(OSError, ValueError, KeyError, pymysql.Error):
            if condition():
                return time.perf_counter()
        time.sleep(pause)
    sys.exit(f"bench: {what} did not come within {limit:g} s")


def all_receive(replicas: list[MySQLServer], source: MySQLServer) -> bool:
    return all(receives(replica, source) for replica in replicas)


def receives(replica: MySQLServer, source: MySQLServer) -> bool:
    row = modern_columns(replica.query("SHOW REPLICA STATUS")[0])
    return row["Source_Port"] == source.port and row["Replica_IO_Running"] == "Yes"


def wait_settled(service: Service, master: MySQLServer, servers: list[MySQLServer]) -> None:
    """Wait until the node sees this master with semi-sync on, and the IO thread running on all others."""

    def settled() -> bool:
        cluster = service.get(f"cluster/{master.key}")
        good = [
            instance
            for instance in cluster
            if instance["IsLastCheckValid"]
            and (instance["Key"]["Port"] == master.port or instance["ReplicationIOThreadRuning"])
        ]
        return len(good) == len(servers) and all(
            instance["SemiSyncMasterStatus"] for instance in good if instance["Key"]["Port"] == master.port
        )

    wait_for(f"the service to see {len(servers)} servers under {master.key}", settled)


def wait_at_rest(service: Service) -> None:
    """Wait until Ray and the actors have finished starting, and the node is idle."""

    def at_rest() -> bool:
        before = cpu_seconds(service.pid)
        time.sleep(1.0)
        return cpu_seconds(service.pid) - before < _IDLE_CORES

    wait_for("the service to be at rest", at_rest)


def describe(server: MySQLServer) -> None:
    """Print a server's state, when a benchmark has failed."""
    for sql in (
        "SELECT @@port, @@read_only",
        "SHOW GLOBAL VARIABLES LIKE 'gtid_%'",
        "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_%'",
        "SHOW REPLICA STATUS",
        "SHOW FULL PROCESSLIST",
    ):
        with contextlib.suppress(pymysql.Error, OSError):
            for row in server.query(sql):
                print({name: value for name, value in row.items() if value}, file=sys.stderr)


@contextlib.contextmanager
def cluster(
    flavour: str, spec: TopologySpec, round_trip_ms: float = 0.0
) -> Iterator[tuple[MySQLTopology, Path, Namespace | None]]:
    """Yield a running topology with `TABLE`, a folder, and with a round trip the node's host (needs root).

    The caller, and threads that it starts, run on the servers' host.
    """
    mysqld = find_mysqld() if flavour == "mysql" else find_mariadbd()
    with contextlib.ExitStack() as cleanups:
        folder, node_host = (
            Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="ob-", dir="/tmp"))),
            None,
        )
        if round_trip_ms:
            if why := why_no_namespaces():
                sys.exit(f"bench: --round-trip: {why}")
            server_host, node_host = cleanups.enter_context(distant_namespaces(2, round_trip_ms / 1000))
            cleanups.enter_context(server_host.inside())
            topology: MySQLTopology = HostedTopology(
                mysqld, spec, cleanups, master=server_host, replicas=server_host
            )
        else:
            topology = MySQLTopology(mysqld, folder / "t", spec, die_with_parent=True)
            cleanups.callback(topology.stop)
        topology.start().master.execute(TABLE)
        yield topology, folder, node_host


@contextlib.contextmanager
def cluster_on_hosts(
    flavour: str, spec: TopologySpec
) -> Iterator[tuple[MySQLTopology, Path, Sequence[Namespace]]]:
    """Like `cluster`, but the caller and each server have a network namespace of their own."""
    if why := why_no_namespaces():
        sys.exit(f"bench: --how lost: {why}")
    mysqld = find_mysqld() if flavour == "mysql" else find_mariadbd()
    with contextlib.ExitStack() as cleanups:
        folder = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="ob-", dir="/tmp")))
        own, *hosts = cleanups.enter_context(switched_namespaces(spec.servers + 1))
        cleanups.enter_context(own.inside())
        topology = HostedTopology(mysqld, spec, cleanups, master=hosts[0], replicas=hosts[1:])
        topology.start().master.execute(TABLE)
        yield topology, folder, hosts


def connect(server: MySQLServer, account: Account) -> pymysql.Connection:
    return pymysql.connect(
        host=server.host, port=server.port, user=account.user, password=account.password,
        autocommit=True, connect_timeout=1, read_timeout=10, ssl_disabled=True,
    )  # fmt: skip
