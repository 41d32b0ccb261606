"""Three zones, each a network namespace with two servers and a raft node."""

import contextlib
import shutil
import subprocess
import time

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.changes.healing import SelfHealingCluster
from tests.support.folders import short_directory
from tests.support.hosts.namespaces import switched_namespaces, why_no_namespaces
from tests.support.hosts.promises import check_speed
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.nodes.raft_nodes import RaftNodes

pytestmark = [pytest.mark.long, pytest.mark.alone]


def set_link(zone, state):
    subprocess.run([*zone.command_prefix, "ip", "link", "set", "wire", state], check=True, timeout=10)


@pytest.mark.with_ray
def test_writes_resume_after_the_loss_of_each_zone_in_turn(server_binary):
    """In turn: the master's zone loses power, the next master's is cut off, and the third loses power."""
    if reason := why_no_namespaces():
        pytest.skip(reason)
    with contextlib.ExitStack() as endings:
        zones, folder = endings.enter_context(switched_namespaces(3)), short_directory()
        endings.callback(shutil.rmtree, folder, ignore_errors=True)
        spec = TopologySpec(replicas=5, self_healing=True)
        topology = HostedTopology(
            server_binary, spec, endings, master=zones[0], replicas=(*zones[1:], *zones)
        ).start()
        cluster = SelfHealingCluster(topology, endings)
        settings = cluster.settings(
            DurabilityPolicy="cross-zone", ProbeActorsMax=1, **cluster.assign_zones("abcabc")
        )
        raft = RaftNodes(folder, topology, endings, hosts=zones, **settings)
        raft.start()
        cluster.write(timeout=1)

        def settled():
            cluster.node, master = raft.leader(), cluster.master()
            cluster.until(
                lambda: all(
                    cluster.source_of(server) == master.port
                    for server in cluster.servers
                    if server is not master
                ),
                120,
            )
            return cluster.wait_settled(
                (server for server in cluster.servers if server.host != master.host), 60
            )

        master, left = settled(), list(zones)
        for loses_power in (True, False, True):
            zone = next((candidate for candidate in left if candidate.address == master.host), left[0])
            left.remove(zone)
            node, began = raft.nodes[zones.index(zone)], time.monotonic()
            roles = f"master: {zone.address == master.host}, leader: {node is cluster.node}"
            set_link(zone, "down")
            if loses_power:
                node.tracker.kill_all()
                for lost in (server for server in cluster.servers if server.host == zone.address):
                    lost.signal_kill()
            cluster.writers.wait_for_write(30, raft.diagnostics)
            seconds = time.monotonic() - began
            print(f"zone {zone.address} ({roles}): writes resumed after {seconds:.1f} s")
            check_speed(seconds, 6, raft.diagnostics)
            set_link(zone, "up")
            supervisor = cluster.supervise()
            if loses_power:
                node.wait_exit(10)
                node.start()
            cluster.until(lambda: sum(server.variable("read_only") == "0" for server in cluster.servers) == 1)
            master = settled()
            supervisor.stop()
        cluster.assert_no_data_loss()
