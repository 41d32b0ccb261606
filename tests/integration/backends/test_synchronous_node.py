"""Real nodes on a synchronous backend survive the simultaneous death of the leader, its database and a
master.

In one setup each node writes to its own database; in the other, all follow the primary through HAProxy.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.backends.leader_handover import kill_leader, nodes_on, wait_for_leader
from tests.support.backends.synchronous import SynchronousSetup, running_setup_or_skip
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import key_of, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

DISCOVERY_SECONDS = 40
RECOVERED_SECONDS = 60


@pytest.fixture(scope="module", params=["galera-multi-writer", "group-single-primary"])
def setup(request: pytest.FixtureRequest) -> Iterator[SynchronousSetup]:
    with running_setup_or_skip(request.param) as setup:
        yield setup


def test_another_node_takes_over_and_recovers_the_dead_master(
    setup: SynchronousSetup, mysqld: Mysqld
) -> None:
    """Only a node that is not the leader has a discovery seed."""
    stage = Stage(mysqld)
    try:
        topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
        account = topology.accounts.orchestray
        with_seed, without_seed = settings_of(account, topology.master), settings_of(account)
        with nodes_on(setup, (without_seed, without_seed, with_seed)) as nodes:
            first = wait_for_leader(nodes)
            assert first is nodes[0], "it was there before the others"
            for node in nodes:
                node.wait_instances(topology.servers, DISCOVERY_SECONDS)
            lost, new_leader, _ = kill_leader(
                setup, nodes, with_database=True, also=topology.master.signal_kill
            )
            assert lost is first
            promoted = wait_until(
                lambda: [replica for replica in topology.replicas if replica.variable("read_only") == "0"],
                RECOVERED_SECONDS,
                lambda: new_leader.log_text,
            )
            assert len(promoted) == 1
            wait_until(
                lambda: [
                    recovery
                    for recovery in new_leader.try_api("audit-recovery") or []
                    if recovery["IsSuccessful"]
                ],
                RECOVERED_SECONDS,
                lambda: new_leader.log_text,
            )
            done = [recovery for recovery in new_leader.api("audit-recovery") if recovery["IsSuccessful"]]
            assert [key_of(recovery["SuccessorKey"]) for recovery in done] == [str(promoted[0].key)]
            assert [node for node in nodes if node is not lost and node.leads] == [new_leader]
            setup.restore_servers()
            lost.destroy()
            lost.start()
            seen = {str(server.key): server is not topology.master for server in topology.servers}
            wait_until(
                lambda: (
                    {key: instance["IsLastCheckValid"] for key, instance in lost.instances().items()} == seen
                ),
                DISCOVERY_SECONDS,
                lambda: lost.log_text,
            )
            assert [node for node in nodes if node.leads] == [new_leader]
    finally:
        stage.clear()
