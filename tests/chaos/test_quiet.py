"""Short disturbances and an administrator's own work cause no failover; a real failure causes exactly one.

For 10 minutes, a seed chooses disturbances. Each is applied and undone while a client writes.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable, Iterator

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.mysql.servers import connect
from tests.support.mysql.writing_client import WritingClient, writing
from tests.support.nodes.node import WatchedCluster, run_watched_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

QUIET_SECONDS = 600
SEED = 20261127
HOLD_DOWN_MS = 5000
LONG_HOLD_DOWN_MS = 600_000
"""Outlasts the slowest restart."""


@pytest.fixture(scope="module")
def watched_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    with run_watched_cluster(
        mysqld, TopologySpec(semi_sync="lossless"), InstancePollSeconds=5
    ) as watched_cluster:
        yield watched_cluster


@pytest.fixture(scope="module")
def client(watched_cluster: WatchedCluster) -> Iterator[WritingClient]:
    topology = watched_cluster.topology
    with writing(topology.servers, topology.accounts.application) as client:
        yield client


class Disturbances:
    """Everyday events in a healthy cluster. Each restores the former state."""

    def __init__(self, watched_cluster: WatchedCluster, rng: random.Random) -> None:
        self._topology = watched_cluster.topology
        self._rng = rng

    def choose(self) -> Callable[[], None]:
        return self._rng.choice(
            [
                self.pause_the_master,
                self.pause_a_replica,
                self.stop_a_replica_for_a_backup,
                self.stop_all_io_threads,
                self.restart_a_replica,
                self.lock_a_replica,
                self.kill_idle_connections,
            ]
        )

    def _replica(self) -> MySQLServer:
        return self._rng.choice(self._topology.replicas)

    def _pause(self, server: MySQLServer, seconds: float) -> None:
        server.pause()
        time.sleep(seconds)  # the length of the disturbance, not a wait for a condition
        server.resume()

    def pause_the_master(self) -> None:
        """Pause the master for less than the heartbeat timeout of 500 ms."""
        self._pause(self._topology.master, self._rng.uniform(0.05, 0.35))

    def pause_a_replica(self) -> None:
        self._pause(self._replica(), self._rng.uniform(0.1, 3.0))

    def stop_a_replica_for_a_backup(self) -> None:
        replica = self._replica()
        replica.execute("STOP REPLICA")
        time.sleep(self._rng.uniform(0.5, 4.0))
        replica.execute("START REPLICA")

    def stop_all_io_threads(self) -> None:
        """Stop every IO thread for a while. Semi-sync is lossless, so the client's writes wait meanwhile."""
        for replica in self._topology.replicas:
            replica.execute("STOP REPLICA IO_THREAD")
        time.sleep(self._rng.uniform(0.5, 4.0))
        for replica in self._topology.replicas:
            replica.execute("START REPLICA IO_THREAD")

    def restart_a_replica(self) -> None:
        self._replica().restart()

    def lock_a_replica(self) -> None:
        replica = self._replica()
        with replica.root() as connection, connection.cursor() as cursor:
            cursor.execute("FLUSH TABLES WITH READ LOCK")
            time.sleep(self._rng.uniform(0.2, 2.0))
            cursor.execute("UNLOCK TABLES")

    def kill_idle_connections(self) -> None:
        """Kill all idle connections. For orchestray, that triggers a poll but does not prove a failure."""
        rows = self._topology.master.query(
            "SELECT ID AS id FROM information_schema.processlist WHERE COMMAND = 'Sleep'"
        )
        for row in rows:
            with connect(self._topology.master, self._topology.accounts.orchestray) as killer:
                killer.cursor().execute(f"KILL {int(row['id'])}")


@pytest.mark.timeout(QUIET_SECONDS + 300)
@pytest.mark.alone
def test_ten_minutes_of_short_disturbances_cause_no_failover(
    watched_cluster: WatchedCluster, client: WritingClient
) -> None:
    node, topology = watched_cluster.node, watched_cluster.topology
    disturbances, happened = Disturbances(watched_cluster, random.Random(SEED)), Counter[str]()
    until = time.monotonic() + QUIET_SECONDS
    while time.monotonic() < until:
        disturbance = disturbances.choose()
        disturbance()
        happened[disturbance.__name__] += 1
        node.wait_settled(topology.master, topology.replicas)
        written = len(client.acknowledged[topology.master.port])
        wait_until(lambda n=written: len(client.acknowledged[topology.master.port]) > n, 30)
    print(f"\n{dict(happened)}; {len(client.acknowledged[topology.master.port])} writes")
    assert node.api("audit-recovery") == []
    assert [port for port, rows in client.acknowledged.items() if rows] == [topology.master.port]
    assert not client.missing_on(topology.master)


def restart_at_once(master: MySQLServer) -> None:
    """Kill the master and restart it immediately, as a supervisor would."""
    master.kill()
    master.start()


def test_with_hold_down_a_restarted_master_stays_master(
    watched_cluster: WatchedCluster, client: WritingClient
) -> None:
    node, topology = watched_cluster.node, watched_cluster.topology
    node.configure(FailureHoldDownMilliseconds=LONG_HOLD_DOWN_MS)
    node.api("reload-configuration")
    restart_at_once(topology.master)
    # Its configuration makes it writable after a start.
    node.wait_settled(topology.master, topology.replicas)
    node.configure(FailureHoldDownMilliseconds=HOLD_DOWN_MS)  # no failover follows when it ends
    node.api("reload-configuration")
    until = time.monotonic() + HOLD_DOWN_MS / 1000
    wait_until(lambda: node.api("audit-recovery") != [] or time.monotonic() > until, HOLD_DOWN_MS / 1000 + 5)
    assert node.api("audit-recovery") == []


def test_without_hold_down_there_is_one_failover_and_the_old_master_is_fenced(
    watched_cluster: WatchedCluster, client: WritingClient
) -> None:
    """The old master restarts writable, as configured, after the failover (failover rule 12)."""
    node, topology = watched_cluster.node, watched_cluster.topology
    node.configure(FailureHoldDownMilliseconds=0)
    node.api("reload-configuration")
    old = topology.master
    old.kill()
    successor = wait_until(
        lambda: next(
            (replica for replica in topology.replicas if replica.variable("read_only") == "0"), None
        ),
        10,
    )
    old.start()
    wait_until(lambda: old.variable("super_read_only") == "1", 10)
    others = [replica for replica in topology.replicas if replica is not successor]
    node.wait_settled(successor, others)
    (recovery,) = node.api("audit-recovery")
    assert recovery["IsSuccessful"]
    wait_until(lambda: client.acknowledged[successor.port], 20)
    assert not client.missing_on(successor)
