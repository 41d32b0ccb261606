"""The reasons why a failure is not recovered, as shown in the events and the API of a running node."""

from __future__ import annotations

import pytest

from tests.conftest import MakeTopology
from tests.integration.conftest import MakeNode
from tests.support.nodes.node import Node, key_of, orchestray, settings_of
from tests.support.waiting import wait_until


def reasons(node: Node) -> str:
    """Return the reasons that ``/api/replication-analysis`` gives for all failed masters."""
    found = node.api("replication-analysis")
    return "; ".join(reason for entry in found if entry["IsMaster"] for reason in entry["Reasons"])


@pytest.mark.long
def test_an_unmatched_filter_and_a_block_are_reported_until_they_are_removed(
    make_node: MakeNode, make_topology: MakeTopology
) -> None:
    topology = make_topology(replicas=2)
    settings = settings_of(topology.accounts.orchestray, topology.master)
    settings |= {"RecoverMasterClusterFilters": ["_master_pattern_"], "RecoveryPeriodBlockSeconds": 600}
    node = make_node(settings)
    node.start()
    node.wait_settled(topology.master, topology.replicas, 90)
    node.wait_for_log(rf"RecoverMasterClusterFilters does not match: {topology.master.key}", 30)

    topology.master.kill()
    unmatched = "RecoverMasterClusterFilters does not match cluster"
    wait_until(lambda: unmatched in reasons(node), 30, lambda: node.log_text)
    assert not any(server.variable("read_only") == "0" for server in topology.replicas)
    node.configure(RecoverMasterClusterFilters=["*"])
    node.api("reload-configuration")

    def writable() -> str:
        running = (server for server in topology.replicas if server.is_running)
        return next((str(server.key) for server in running if server.variable("read_only") == "0"), "")

    first = wait_until(writable, 30, lambda: node.log_text)
    assert node.log_text.count("is not recovered: " + unmatched) == 1, "once, however long it lasted"

    (third,) = (str(server.key) for server in topology.replicas if str(server.key) != first)
    wait_until(lambda: key_of(node.instances()[third]["MasterKey"]) == first, 20, lambda: node.log_text)
    next(server for server in topology.replicas if str(server.key) == first).kill()
    blocked = f"failed over from {topology.master.key} to {first}"
    wait_until(lambda: blocked in reasons(node), 30, lambda: node.log_text)
    command = node.wait_for_log(
        r"unblock it now with `orchestray (-c ack-cluster-recoveries -a \S+) -r REASON`"
    )[1]
    done = orchestray("-U", f"http://127.0.0.1:{node.port}/api", *command.split(), "-r", "test")
    assert done.returncode == 0, done.stderr
    assert wait_until(writable, 30, lambda: node.log_text) == third
