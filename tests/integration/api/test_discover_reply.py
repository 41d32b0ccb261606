"""The first reply to ``discover`` already describes the server fully."""

from __future__ import annotations

import pytest

from services.sandbox.topology import TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import settings_of

pytestmark = pytest.mark.long


def test_the_discover_reply_has_the_results_of_the_configured_detect_queries(
    stage: Stage, make_node: MakeNode
) -> None:
    topology = stage.topology(TopologySpec(replicas=0))
    key = topology.master.key
    node = make_node(
        settings_of(
            topology.accounts.orchestray,
            DetectClusterAliasQuery="SELECT 'shop'",
            DetectDataCenterQuery="SELECT 'east'",
            DetectInstanceAliasQuery="SELECT 'db one'",
        )
    )
    node.start()
    found = node.api(f"discover/{key.hostname}/{key.port}")
    assert found["SuggestedClusterAlias"] == "shop", found
    assert (found["DataCenter"], found["InstanceAlias"]) == ("east", "db one"), found
    assert node.api("master/shop")["Key"] == found["Key"], "the cluster has its alias at once"
