"""A real node monitors a replica that reports an unreachable address, as a replica in a container does."""

from __future__ import annotations

import time

import pytest

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.nodes.node import run_watched_cluster
from tests.support.waiting import wait_until


@pytest.mark.long
@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_a_replica_with_a_wrong_report_port_is_listed_once_and_can_be_promoted(
    request: pytest.FixtureRequest, flavour: str
) -> None:
    program: Mysqld = request.getfixturevalue(flavour)
    closed = free_port()
    spec = TopologySpec(replicas=1, options={"report-port": str(closed)})
    settings: dict[str, object] = {
        "HostnameResolveMethod": "none",
        "MySQLHostnameResolveMethod": "none",
        "DiscoverByShowSlaveHosts": True,
        "RecoverMasterClusterFilters": ["*"],
    }
    with run_watched_cluster(
        program, spec, seed=lambda topology: topology.replicas[0], **settings
    ) as watched:
        node, topology = watched.node, watched.topology
        master, replica = topology.master, topology.replicas[0]

        def is_matched() -> bool:
            known = node.instances()
            listed = known[str(master.key)]["Replicas"]
            return listed == [{"Hostname": replica.host, "Port": replica.port}]

        wait_until(is_matched, 30, lambda: str(node.instances().keys()))
        time.sleep(3)  # the address is tried meanwhile, and refuses the connection
        assert is_matched()
        assert set(node.instances()) == {str(master.key), str(replica.key)}
        assert node.api("clusters") == [str(master.key)]
        assert node.api("replication-analysis") == []
        assert node.api(f"instance/127.0.0.1/{closed}")["Key"]["Port"] == replica.port
        master.kill()
        wait_until(lambda: replica.query("SELECT @@read_only AS ro")[0]["ro"] == 0, 60)
