"""Tests how the discovery and classification keys map to the policies of the probes and the inventory."""

from __future__ import annotations

import pytest

from services.config import from_mapping
from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy
from services.monitoring.policy import InventoryPolicy
from services.mysql.watching.watcher import WatchPolicy
from services.policies.polling import inventory_policy, watch_policy

BASE: dict[str, object] = {"BackendDB": "sqlite", "SQLite3DataFile": "x"}
QUERIES = {
    "DetectDataCenterQuery": "data_center",
    "DetectRegionQuery": "region",
    "DetectPhysicalEnvironmentQuery": "physical_environment",
    "DetectInstanceAliasQuery": "instance_alias",
    "DetectClusterAliasQuery": "suggested_cluster_alias",
    "DetectClusterDomainQuery": "detected_cluster_domain",
    "DetectPromotionRuleQuery": "detected_promotion_rule",
    "DetectSemiSyncEnforcedQuery": "semi_sync_priority",
    "DetectPseudoGTIDQuery": "using_pseudo_gtid",
}


def policies(**keys: object) -> tuple[WatchPolicy, InventoryPolicy]:
    settings = from_mapping({**BASE, **keys}).settings
    return watch_policy(settings), inventory_policy(settings)


@pytest.mark.parametrize(("key", "field"), QUERIES.items())
def test_a_detection_query_sets_only_its_own_field(key: str, field: str) -> None:
    watch, inventory = policies(**{key: "SELECT 1"})
    assert watch.queries.non_lag_queries == {field: "SELECT 1"}
    assert inventory.classification.queried == {field}
    assert not policies()[0].queries


@pytest.mark.parametrize("key", ["ReplicationLagQuery", "SlaveLagQuery"])
def test_the_lag_is_queried_at_each_poll(key: str) -> None:
    watch, inventory = policies(**{key: "SELECT 7"})
    assert (watch.queries.replication_lag_seconds, watch.queries.non_lag_queries) == ("SELECT 7", {})
    assert inventory.classification.queried == frozenset()


def test_location_patterns_and_cluster_aliases_reach_the_inventory_policy() -> None:
    _, inventory = policies(
        DataCenterPattern="^(a)", RegionPattern="^(b)", PhysicalEnvironmentPattern="^(c)",
        ClusterNameToAlias={"^db1": "one"},
    )  # fmt: skip
    places = inventory.classification
    assert (places.data_center, places.region, places.physical_environment) == ("^(a)", "^(b)", "^(c)")
    assert inventory.tree.aliases_by_name == (("^db1", "one"),)


def test_hostname_resolve_keys_reach_both_policies() -> None:
    watch, inventory = policies(
        HostnameResolveMethod="cname", MySQLHostnameResolveMethod="@@report_host",
        RejectHostnameResolvePattern="^bad", ExpiryHostnameResolvesMinutes=5,
    )  # fmt: skip
    expected = NamePolicy(method="cname", own_method="@@report_host", reject="^bad", expiry_seconds=300.0)
    assert watch.names == inventory.names == expected
    assert policies()[0].names == NamePolicy(method="default", own_method="@@hostname")


def test_discovery_filters_ignore_matching_hosts_and_users() -> None:
    watch, inventory = policies(
        DiscoveryIgnoreHostnameFilters=["^a"],
        DiscoveryIgnoreReplicaHostnameFilters=["10.0.0.1"],
        DiscoveryIgnoreMasterHostnameFilters=[":3307$"],
        DiscoveryIgnoreReplicationUsernameFilters=["^cdc"],
        EnableDiscoveryFiltersLogs=False,
    )
    assert inventory.ignores_host(InstanceKey("a1", 1))
    assert inventory.ignores_replica(InstanceKey("10.0.0.1", 1))
    assert not inventory.ignores_replica(InstanceKey("10.0.0.11", 1))
    assert inventory.ignores_master(InstanceKey("b", 3307))
    for ignores in (inventory.ignores_user, watch.discovery.ignores_user):
        assert (ignores("cdc1"), ignores("repl"), ignores("")) == (True, False, False)
    assert not inventory.logs_ignored_users


def test_credentials_query_and_dead_server_backoff_reach_the_watch_policy() -> None:
    watch, _ = policies(
        ReplicationCredentialsQuery="SELECT 'u', 'p'",
        DeadInstancePollSecondsMultiplyFactor=1.5,
        DeadInstancePollSecondsMax=60,
        DeadInstanceDiscoveryMaxConcurrency=3,
    )
    assert watch.discovery.has_credentials
    assert (watch.dead_factor, watch.dead_max, watch.dead_at_once) == (1.5, 60.0, 3)
