"""Configured queries that return binary columns."""

from __future__ import annotations

import pytest

from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster

long = pytest.mark.long
UNMANAGED = {"InstancePollSeconds": 1, "DurabilityPolicy": "unmanaged"}


@long
def test_configured_queries_may_return_binary_columns(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        account = cluster.topology.accounts.replication
        cluster.start_node(
            **UNMANAGED,
            DetectClusterAliasQuery="SELECT CAST('shop' AS BINARY(10))",
            DetectPromotionRuleQuery="SELECT _binary 'prefer'",
            ReplicationCredentialsQuery=f"SELECT _binary '{account.user}', _binary '{account.password}'",
        )
        cluster.until(lambda: cluster.node.try_api("master/shop", 5))
        assert cluster.node.api("master/shop")["PromotionRule"] == "prefer"
        run_command(cluster, "graceful-master-takeover-auto", "-a", "shop")
        cluster.until(lambda: cluster.source_of(master) == replica.port)
