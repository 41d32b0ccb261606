"""A server that one raft member discovers becomes known to all members."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.sandbox.binaries import Mysqld
from tests.support.mysql.servers import StandaloneServer
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def setup(mysqld: Mysqld) -> Iterator[RaftNodes]:
    with RaftNodes.started(mysqld, replicas=1) as setup:
        yield setup


@pytest.mark.alone  # the leader must keep its lease
def test_a_seed_of_a_follower_is_known_to_all_until_it_is_forgotten(
    setup: RaftNodes, mysql_server: StandaloneServer
) -> None:
    leader = setup.leader()
    follower, other = setup.others(leader)
    account = setup.topology.accounts.orchestray
    mysql_server.execute(
        f"CREATE USER IF NOT EXISTS {account.user}@'%' IDENTIFIED BY '{account.password}'",
        f"GRANT ALL ON *.* TO {account.user}@'%'",
    )
    try:
        follower.configure(DiscoverySeeds=[str(mysql_server.key)])
        follower.api("reload-configuration")
        seen = str(mysql_server.key)
        for node in (follower, leader, other):
            wait_until(
                lambda node=node: node.instances().get(seen, {}).get("IsLastCheckValid"),
                30,
                setup.diagnostics,
            )
        assert {str(node.instances()[seen]["ClusterName"]) for node in setup.nodes} == {seen}
        leader.api(f"forget/{mysql_server.host}/{mysql_server.port}")
        wait_until(lambda: all(seen not in node.instances() for node in setup.nodes), 30, setup.diagnostics)
    finally:
        mysql_server.execute(f"DROP USER {account.user}@'%'")
