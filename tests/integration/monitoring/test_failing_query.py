"""A configured classification query that fails."""

from __future__ import annotations

import pytest

from services.host.times import add_seconds, utc_now
from services.sandbox.topology import TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import settings_of
from tests.support.waiting import wait_until


@pytest.mark.long
def test_a_failing_query_is_logged_once_with_its_configuration_key(stage: Stage, make_node: MakeNode) -> None:
    topology = stage.topology(TopologySpec(replicas=1))
    query = "SELECT alias FROM no_such_database.clusters"
    node = make_node(
        settings_of(topology.accounts.orchestray, topology.master, DetectClusterAliasQuery=query)
    )
    node.start()
    node.wait_instances(topology.servers)
    node.wait_for_log("DetectClusterAliasQuery failed: .*clusters.*SELECT on the tables", 30)
    later = add_seconds(utc_now(), 12)  # the query has run again
    wait_until(lambda: node.instances()[str(topology.master.key)]["LastSeenTimestamp"] > later, 30)
    assert node.log_text.count("DetectClusterAliasQuery failed") == 1, node.log_text
