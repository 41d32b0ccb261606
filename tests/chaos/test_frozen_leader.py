"""A Leader frozen in a recovery, one that outlives its Ray head, and one whose raylet is frozen.

Whatever the frozen process does when it resumes, no server runs a statement of an older term after one of a
newer term, and exactly one server is writable in the end. The cluster is started as the systemd units start
it, and each test kills the current master.
"""

from __future__ import annotations

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from services.host.processes import Process
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import settings_of
from tests.support.nodes.ray_cluster import RayCluster, ray_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

_TERM = re.compile(r"/\* orchestray term=(\d+) step=")
LEASE_SECONDS = 3
WATCHDOG_SECONDS = 5
ORPHAN_SECONDS = 10
RAYLET_DECLARED_DEAD_SECONDS = 20
"""The time until Ray declares a hung raylet dead (5 × (1 + 2) s) and Topology notices that."""
HEAD_RESTART_SECONDS = 150
"""The time for a killed head to restart on a busy machine. Its speed is tested elsewhere."""


@dataclass
class Deployment:
    """A Ray cluster and its servers.

    ``lost`` lists the former masters. A recovery waits in its first hook until the file ``hook_ends`` exists.
    """

    cluster: RayCluster
    topology: MySQLTopology
    master: MySQLServer
    lost: list[MySQLServer] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.hook_began = self.cluster.folder / "hook-began"
        self.hook_ends = self.cluster.folder / "hook-ends"

    @property
    def alive(self) -> list[MySQLServer]:
        return [server for server in self.topology.servers if server not in self.lost]

    @property
    def term(self) -> int:
        """Wait for an election event from the head's gateway, and return the newest term."""
        terms = wait_until(lambda: re.findall(r"leads with term (\d+)", self.events()), 20, self.events)
        return max(int(term) for term in terms)

    def prepare_test(self) -> None:
        for file in (self.hook_began, self.hook_ends):
            file.unlink(missing_ok=True)
        replicas = [server for server in self.alive if server is not self.master]
        wait_until(lambda: self.cluster.leads, HEAD_RESTART_SECONDS, self.cluster.diagnostics)
        self.cluster.wait_settled(self.master, replicas, 60)

    def kill_master(self) -> None:
        self.master.kill()
        self.lost.append(self.master)

    def no_node_leads(self) -> bool:
        with suppress(OSError):
            return self.cluster.get("leader-check", 5)[0] == 404
        return False

    def events(self) -> str:
        return str(self.cluster.try_api("events?since=0", 5))

    def writable(self) -> list[MySQLServer]:
        return [server for server in self.alive if server.variable("read_only") == "0"]

    def assert_fenced(self) -> None:
        """Assert that no server ran a statement of an older term after one of a newer term."""
        for server in self.topology.servers:
            terms = [int(found[1]) for entry in general_log(server) if (found := _TERM.search(entry.text))]
            assert terms == sorted(terms), (str(server.key), terms)

    def wait_recovered(self, seconds: float) -> None:
        """Wait until one server is promoted and all others replicate from it, and record it as the master."""
        (promoted,) = wait_until(
            self.writable, seconds, lambda: f"{self.events()} {self.cluster.diagnostics()}"
        )
        self.cluster.wait_settled(promoted, [server for server in self.alive if server is not promoted], 60)
        assert self.writable() == [promoted]
        self.assert_fenced()
        self.master = promoted


@pytest.fixture(scope="module")
def shared_deployment(mysqld: Mysqld) -> Iterator[Deployment]:
    stage = Stage(mysqld)
    try:
        topology = stage.topology(TopologySpec(replicas=5, semi_sync="lossless"))
        # Use one probe for all servers: the fewer actors a head has, the sooner it restarts.
        settings = settings_of(topology.accounts.orchestray, topology.master, ProbeActorsMax=1)
        with ray_cluster(settings) as cluster:
            deployment = Deployment(cluster, topology, topology.master)
            hook = f"touch {deployment.hook_began}; until [ -e {deployment.hook_ends} ]; do sleep 0.05; done"
            configure(cluster, PreFailoverProcesses=[hook], HookTimeoutSeconds=60)
            cluster.start()
            for server in topology.servers:
                start_general_log(server)
            yield deployment
    finally:
        stage.clear()


@pytest.fixture
def deployment(shared_deployment: Deployment) -> Deployment:
    shared_deployment.prepare_test()
    return shared_deployment


def configure(cluster: RayCluster, **more: object) -> None:
    """Change the configuration file. Running actors keep their settings until a reload."""
    file = cluster.folder / "etc" / "orchestray.conf.json"
    file.write_text(json.dumps({**json.loads(file.read_text()), **more}))


@contextmanager
def no_watchdog(cluster: RayCluster) -> Iterator[None]:
    configure(cluster, RestartLeaderAfterSeconds=60)
    cluster.api("reload-configuration")
    try:
        yield
    finally:
        configure(cluster, RestartLeaderAfterSeconds=WATCHDOG_SECONDS)
        cluster.api("reload-configuration")


@pytest.mark.essential
def test_a_leader_frozen_in_a_recovery_is_replaced_by_the_watchdog(deployment: Deployment) -> None:
    leader, term = deployment.cluster.actor("leader"), deployment.term
    deployment.kill_master()
    wait_until(deployment.hook_began.exists, 20)
    assert leader.signal(signal.SIGSTOP)
    deployment.hook_ends.touch()
    assert leader.wait_for_exit(WATCHDOG_SECONDS * 4)
    deployment.wait_recovered(40)
    assert deployment.term > term


def test_a_leader_frozen_past_its_lease_resumes_and_completes_the_recovery(deployment: Deployment) -> None:
    """With the watchdog off, the Leader resumes in the middle of a recovery, after its lease has expired.

    No other node was elected meanwhile, so it renews its lease in the same term before it continues.
    """
    leader = deployment.cluster.actor("leader")
    with no_watchdog(deployment.cluster):
        deployment.kill_master()
        wait_until(deployment.hook_began.exists, 20)
        assert leader.signal(signal.SIGSTOP)
        deployment.hook_ends.touch()
        wait_until(deployment.no_node_leads, LEASE_SECONDS * 4)
        assert not deployment.writable()
        assert leader.signal(signal.SIGCONT)
        deployment.wait_recovered(40)
        assert deployment.cluster.actor("leader") == leader


def test_a_leader_that_outlives_its_head_is_killed_by_the_new_leader(deployment: Deployment) -> None:
    """The Leader is frozen before it notices its raylet's death, so the restarted head has a second Leader.

    The second Leader waits for the lock, kills the first one, and completes its recovery.
    """
    cluster = deployment.cluster
    orphan, term = cluster.actor("leader"), deployment.term
    deployment.kill_master()
    wait_until(deployment.hook_began.exists, 20)
    cluster.head.spared.add(orphan.pid)
    # The order matters: an already stopped process gets SIGHUP and SIGCONT when its parent dies, and a
    # running one exits when its raylet dies.
    fork_server = Process.of(parent_of(orphan.pid))
    assert fork_server.signal(signal.SIGKILL)
    wait_until(lambda: parent_of(orphan.pid) != fork_server.pid, 5)
    assert orphan.signal(signal.SIGSTOP)
    assert cluster.ray_process("raylet").signal(signal.SIGKILL)
    wait_until(lambda: not cluster.head.is_active, 20)
    deployment.hook_ends.touch()
    wait_until(lambda: len(cluster.actors("leader")) == 2, HEAD_RESTART_SECONDS, cluster.tracker.processes)
    doubled_at = time.monotonic()
    assert orphan.is_alive
    assert not deployment.writable()
    assert orphan.wait_for_exit(ORPHAN_SECONDS * 4)
    print(f"two Leaders for {time.monotonic() - doubled_at:.1f} s")
    deployment.wait_recovered(HEAD_RESTART_SECONDS)
    assert deployment.term > term


def test_a_frozen_raylet_is_killed_and_the_restarted_head_recovers_the_master(deployment: Deployment) -> None:
    """As in a partition, Ray declares the head's actors lost; they keep running but cannot be called.

    Topology then kills the raylet, systemd restarts the head, and the head recovers the master that died
    meanwhile.
    """
    cluster = deployment.cluster
    raylet, leader, restarts = cluster.ray_process("raylet"), cluster.actor("leader"), cluster.head.restarts
    deployment.hook_ends.touch()
    assert raylet.signal(signal.SIGSTOP)
    frozen_at = time.monotonic()
    assert raylet.wait_for_exit(RAYLET_DECLARED_DEAD_SECONDS * 3)
    print(f"raylet frozen, ended after {time.monotonic() - frozen_at:.1f} s")
    deployment.kill_master()
    assert leader.wait_for_exit(10)
    deployment.wait_recovered(HEAD_RESTART_SECONDS)
    print(f"recovered {time.monotonic() - frozen_at:.1f} s after the raylet froze")
    assert cluster.head.restarts == restarts + 1
    assert len(cluster.actors("leader")) == 1


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
