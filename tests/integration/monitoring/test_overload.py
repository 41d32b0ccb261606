"""A node whose probe has a tenth of a core for hundreds of simulated servers and one real cluster."""

import re
import signal
import threading
from contextlib import ExitStack, contextmanager

import pytest

from scripts.benchmarks.responders.fleet import Fleet
from scripts.benchmarks.responders.templates import start_templates
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.dba_actions import rows_of
from tests.support.changes.healing import SelfHealingCluster
from tests.support.folders import server_directory

pytestmark = [pytest.mark.long, pytest.mark.alone]


@contextmanager
def starved(process):
    done = threading.Event()

    def interrupt():
        while not done.wait(0.01):
            process.signal(signal.SIGSTOP)
            done.wait(0.09)
            process.signal(signal.SIGCONT)

    thread = threading.Thread(target=interrupt, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join(10)


@pytest.mark.with_ray
def test_a_starved_node_slows_its_polls_blames_no_server_and_fails_over_without_loss(server_binary):
    with ExitStack() as cleanups:
        spec = TopologySpec(replicas=2, self_healing=True)
        real = MySQLTopology(server_binary, server_directory(), spec, die_with_parent=True)
        cleanups.callback(real.stop)
        model, templates = start_templates(server_binary, server_directory() / "t", real.accounts)
        cleanups.callback(model.stop)
        fleet = cleanups.enter_context(Fleet(templates, 400, 10, 1))
        cluster = SelfHealingCluster(real.start(), cleanups)
        node = cluster.start_node(
            waits=False,
            DiscoverySeeds=[*fleet.masters, str(real.master.key)],
            InstancePollSeconds=1,
            ProbeActorsMax=1,
            DurabilityPolicy="unmanaged",
            RecoverMasterClusterFilters=[r"^127\.0\.0\.1:"],
            ClusterSettings={r"^127\.0\.0\.1:": {"DurabilityPolicy": "lossless"}},
        ).node

        def is_slow():
            return "lacks CPU time" in str(node.api("health")["Warnings"])

        cluster.until(lambda: not fleet.unpolled(), 60)
        cluster.wait_settled()
        cluster.write(count=1)
        with starved(node.actor("probe")):
            cluster.until(is_slow)
            real.master.kill()
            cluster.wait_for_write()
        cluster.writers.stop()
        assert {row for row, _, _ in cluster.writers.acknowledged} <= set(rows_of(cluster.master()))
        cluster.until(lambda: not is_slow(), 60)
        assert re.findall(r".*(?:Dead|Unreachable)\w+: 127\.(?!0\.0\.1:).*", node.log_text) == []
