"""A real node monitors a replica that reports an unreachable address, as a replica in a container does."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator

import pytest

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.nodes.node import run_watched_cluster
from tests.support.waiting import wait_until


@pytest.fixture
def silent_port() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


@pytest.mark.long
@pytest.mark.parametrize("refuses", [False, True], ids=["silent", "closed"])
@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_a_replica_with_a_wrong_report_port_is_listed_once_and_can_be_promoted(
    request: pytest.FixtureRequest, flavour: str, refuses: bool, silent_port: int
) -> None:
    program: Mysqld = request.getfixturevalue(flavour)
    reported = free_port() if refuses else silent_port
    spec = TopologySpec(replicas=1, options={"report-port": str(reported)})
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

        def reported_server() -> int | None:
            found = node.try_api(f"instance/127.0.0.1/{reported}", 5) or {}
            return found.get("Key", {}).get("Port")

        wait_until(lambda: reported_server() == (None if refuses else replica.port), 30)
        time.sleep(3)  # the address is tried meanwhile
        assert reported_server() == (None if refuses else replica.port)
        listed = node.instances()[str(master.key)]["Replicas"]
        assert listed == [{"Hostname": replica.host, "Port": reported if refuses else replica.port}]
        assert set(node.instances()) == {str(master.key), str(replica.key)}
        assert node.api("clusters") == [str(master.key)]
        assert node.api("replication-analysis") == []
        master.kill()
        wait_until(lambda: replica.query("SELECT @@read_only AS ro")[0]["ro"] == 0, 60)
