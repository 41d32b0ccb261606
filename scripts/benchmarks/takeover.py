"""Measure how long writes pause during a planned takeover.

The topology is a master and three replicas with lossless semi-sync. A client writes to whichever server is
writable, and each round promotes another replica. The pause lasts from the last write that the old master
acknowledges to the first write that the new master acknowledges. Two more clients poll read_only on both
servers, and any round in which both were writable is reported. At the end, every server must have every
acknowledged write.

As a lower bound, a minimal script does the same on the same servers without orchestray. With everything
prepared, it only sets the old master read-only, waits for the new master to catch up, and makes it writable.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import pymysql

from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from scripts.benchmarks.harness import (
    Service,
    cluster,
    connect,
    describe,
    wait_at_rest,
    wait_for,
    wait_settled,
)
from services.mysql.dialect import modern_columns
from services.sandbox.accounts import Account
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.hosts.namespaces import Namespace

_WRITE = "INSERT INTO app.acknowledged (id) VALUES (%s)"
_READ_ONLY = (1290, 1836)
_PAUSE_SECONDS = 0.001
_BETWEEN_SECONDS = 1.0


@dataclass(frozen=True)
class Round:
    """The seconds without a writable server and for the whole request, and whether two were writable."""

    gap: float
    took: float
    both_writable: bool


class Client:
    """A client that writes to one server until it refuses, and then moves to the next at once."""

    def __init__(self, servers: Sequence[MySQLServer], account: Account) -> None:
        self.acknowledged: list[tuple[int, int, float]] = []  # row, port, time
        self._servers = servers
        self._account = account
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(20)

    def wrote_to(self, server: MySQLServer, since: float) -> bool:
        return any(port == server.port and at > since for _, port, at in self.acknowledged[-50:])

    def gap(self, old: MySQLServer, new: MySQLServer, since: float) -> float:
        times = [(port, at) for _, port, at in self.acknowledged if at > since - _BETWEEN_SECONDS]
        last = max(at for port, at in times if port == old.port)
        return min(at for port, at in times if port == new.port and at > last) - last

    def _run(self) -> None:
        connections: dict[int, pymysql.Connection] = {}
        for server in self._servers:
            connections[server.port] = connect(server, self._account)
        turn = 0
        for row in itertools.count(1):  # never reused: a failed INSERT may have been committed
            if self._stop.is_set():
                return
            server = self._servers[turn % len(self._servers)]
            try:
                if server.port not in connections:
                    connections[server.port] = connect(server, self._account)
                with connections[server.port].cursor() as cursor:
                    cursor.execute(_WRITE, (row,))
            except (pymysql.Error, OSError) as error:
                if not (error.args and error.args[0] in _READ_ONLY):  # then the connection is fine
                    connections.pop(server.port, None)
                turn += 1
            else:
                self.acknowledged.append((row, server.port, time.perf_counter()))
            time.sleep(_PAUSE_SECONDS)


class WritableMonitor:
    """A thread that keeps checking whether a server is writable."""

    def __init__(self, server: MySQLServer, account: Account) -> None:
        self.writable_at: list[tuple[float, float]] = []  # times of request and reply
        self._connection = connect(server, account)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(10)
        self._connection.close()

    def _run(self) -> None:
        with self._connection.cursor() as cursor:
            while not self._stop.is_set():
                sent = time.perf_counter()
                cursor.execute("SELECT @@global.read_only")
                (read_only,) = cursor.fetchone() or (1,)
                if str(read_only) in ("0", "OFF"):
                    self.writable_at.append((sent, time.perf_counter()))
                time.sleep(0.002)


def both_writable(old: WritableMonitor, new: WritableMonitor) -> bool:
    """Return whether the old master was seen writable after the new one. Each changes state only once."""
    return bool(old.writable_at and new.writable_at) and old.writable_at[-1][0] > new.writable_at[0][1]


def measure(
    old: MySQLServer, new: MySQLServer, client: Client, account: Account, work: Callable[[], None]
) -> Round:
    time.sleep(_BETWEEN_SECONDS)
    monitors = WritableMonitor(old, account), WritableMonitor(new, account)
    began = time.perf_counter()
    try:
        work()
        took = time.perf_counter() - began
        wait_for("a write on the new master", lambda: client.wrote_to(new, began), 0.01)
    finally:
        for monitor in monitors:
            monitor.stop()
    return Round(client.gap(old, new, began), took, both_writable(*monitors))


def by_service(
    topology: MySQLTopology, client: Client, folder: Path, rounds: int, node_host: Namespace | None
) -> Iterator[tuple[MySQLServer, Round]]:
    """Run takeovers through a node, and yield the new master and the result of each."""
    account = topology.accounts.orchestray
    settings: dict[str, object] = {
        "MySQLTopologyUser": account.user,
        "MySQLTopologyPassword": account.password,
        "ReplicationCredentialsQuery": topology.flavour.account_query,
        "DiscoverySeeds": [str(topology.master.key)],
    }
    service, master = Service(folder, settings, node_host), topology.master
    try:
        wait_settled(service, master, list(topology.servers))
        wait_at_rest(service)
        for number in range(rounds):
            new = [server for server in topology.servers if server is not master][number % 3]
            path = f"graceful-master-takeover-auto/{master.key.hostname}/{master.port}"

            def take_over(path: str = path, new: MySQLServer = new) -> None:
                service.get(f"{path}/{new.key.hostname}/{new.port}")

            result = measure(master, new, client, account, take_over)
            master = new
            wait_settled(service, master, list(topology.servers))
            yield master, result
    except BaseException:
        print(service.output()[-5000:], file=sys.stderr)
        for server in topology.servers:
            describe(server)
        raise
    finally:
        service.stop()


def by_script(
    topology: MySQLTopology, client: Client, master: MySQLServer, rounds: int
) -> Iterator[tuple[MySQLServer, Round]]:
    """Run takeovers by a script that prepares everything and does the minimum while writes are paused."""
    mariadb, account = topology.flavour.name == "mariadb", topology.accounts.orchestray
    source = "master" if mariadb else "source"
    closing = "read_only" if mariadb else "super_read_only"
    position = "@@global.gtid_binlog_pos" if mariadb else "@@global.gtid_executed"
    wait = "MASTER_GTID_WAIT" if mariadb else "WAIT_FOR_EXECUTED_GTID_SET"
    for number in range(rounds):
        new = [server for server in topology.servers if server is not master][number % 3]
        siblings = [server for server in topology.servers if server not in (master, new)]
        for server in siblings if mariadb else (*siblings, master):
            follow(topology, server, new)
        with (
            contextlib.closing(connect(master, account)) as old_connection,
            contextlib.closing(connect(new, account)) as new_connection,
        ):
            on_old, on_new = old_connection.cursor(), new_connection.cursor()

            def switch(
                on_old: pymysql.cursors.Cursor = on_old, on_new: pymysql.cursors.Cursor = on_new
            ) -> None:
                on_old.execute(f"SET GLOBAL {closing} = 1")
                on_old.execute(f"SELECT {position}")
                (executed,) = on_old.fetchone() or ("",)
                on_new.execute(f"SELECT {wait}(%s, 5)", (executed,))
                on_new.execute(f"SET GLOBAL rpl_semi_sync_{source}_enabled = 1")
                on_new.execute("SET GLOBAL read_only = 0")

            result = measure(master, new, client, account, switch)
        master.execute(f"SET GLOBAL rpl_semi_sync_{source}_enabled = 0")
        if mariadb:
            (row,) = master.query("SELECT @@global.gtid_binlog_pos AS place")
            master.execute(f"SET GLOBAL gtid_slave_pos = '{row['place']}'")
            follow(topology, master, new)
        new.execute("STOP REPLICA", "RESET REPLICA ALL")
        master = new
        yield master, result


def follow(topology: MySQLTopology, server: MySQLServer, source: MySQLServer) -> None:
    account, flavour = topology.accounts.replication, topology.flavour
    change = flavour.change_source.format(
        host=source.host, port=source.port, user=account.user, password=account.password
    )
    server.execute("STOP REPLICA", change, flavour.start_replica)

    def receives() -> bool:
        (channel,) = map(modern_columns, server.query("SHOW REPLICA STATUS"))
        if channel["Replica_IO_Running"] == "No":  # MariaDB refuses a replica that is ahead of its source
            server.execute(flavour.start_replica)
        return bool(channel["Replica_IO_Running"] == "Yes")

    wait_for(f"{server} to follow {source}", receives, 0.01)


def missing(topology: MySQLTopology, client: Client) -> int:
    """Count the acknowledged writes that servers still lack after replication has had time to catch up."""
    rows = {row for row, _, _ in client.acknowledged}

    def lacking() -> int:
        return sum(
            len(rows - {row["id"] for row in server.query("SELECT id FROM app.acknowledged")})
            for server in topology.servers
        )

    deadline = time.perf_counter() + 20
    while lacking() and time.perf_counter() < deadline:
        time.sleep(0.2)
    return lacking()


def report(title: str, rounds: Sequence[Round]) -> None:
    gaps, took = sorted(result.gap for result in rounds), [result.took for result in rounds]
    print(
        f"{title:<28}{len(rounds):>3} takeovers; nobody writable: min {gaps[0]:.3f} s, median "
        f"{statistics.median(gaps):.3f} s, max {gaps[-1]:.3f} s; request: median "
        f"{statistics.median(took):.3f} s; two open: {sum(result.both_writable for result in rounds)}",
        flush=True,
    )


def run(flavour: str, rounds: int, round_trip_ms: float, *, limit: bool) -> Figures:
    """Measure one flavour. Exit the benchmark if a write was lost or two servers were writable."""
    with cluster(flavour, TopologySpec(semi_sync="lossless"), round_trip_ms) as (topology, folder, node_host):
        client = Client(topology.servers, topology.accounts.application)
        client.start()
        master, ours, bare = topology.master, list[Round](), list[Round]()
        for successor, result in by_service(topology, client, folder, rounds, node_host):
            master = successor
            ours.append(result)
            print(f"{flavour} {len(ours)}: {result.gap:.3f} s", flush=True)
        report(f"{flavour}, orchestray", ours)
        if limit:
            bare = [result for _, result in by_script(topology, client, master, rounds)]
        client.stop()
        lost = missing(topology, client)
    if bare:
        report(f"{flavour}, bare script", bare)
    print(
        f"{flavour}: {lost} of {len(client.acknowledged)} acknowledged writes missing somewhere", flush=True
    )
    if lost or any(result.both_writable for result in ours):
        sys.exit(f"bench: on {flavour}, acknowledged writes were lost or two servers were writable")
    return {
        f"{flavour}: write pause, s": [result.gap for result in ours],
        f"{flavour}: request, s": [result.took for result in ours],
    }


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench takeover", description=__doc__)
    parser.add_argument("--flavour", choices=("mysql", "mariadb"), action="append", help="default: both")
    parser.add_argument("--no-limit", action="store_true", help="skip the minimal script")
    parser.add_argument(
        "--round-trip", type=float, default=0.0, metavar="MS", help="network latency between node and servers"
    )
    arguments = parse_arguments(parser, rounds=20)
    flavours = arguments.flavour or ["mysql", "mariadb"]
    limit = not (arguments.no_limit or arguments.round_trip or arguments.against)

    def run_all() -> Figures:
        runs = [run(flavour, arguments.rounds, arguments.round_trip, limit=limit) for flavour in flavours]
        return {name: values for figures in runs for name, values in figures.items()}

    run_or_compare(arguments, run_all)


if __name__ == "__main__":
    main()
