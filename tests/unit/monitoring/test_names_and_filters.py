"""Servers with several names, filtered servers, long-unseen servers, and detection query results."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.channel import Channel
from services.model.classification import ClassificationPolicy
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy
from services.model.topology.tree import ClusterIdentity
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy

ALIAS, OWN, REPLICA = (InstanceKey(name, 3306) for name in ("db-alias", "db-1", "db-2"))
UTC = "2026-11-22T20:46:24Z"


def polled(instance: Instance, *, own_key: InstanceKey | None = None, detected: str = "") -> Observation:
    return Observation(
        key=instance.key,
        outcome=CheckOutcome.OK,
        instance=instance,
        own_key=own_key,
        detected_fields=frozenset(detected.split()),
    )


def inventory_with(*observations: Observation, policy: InventoryPolicy | None = None) -> Inventory:
    inventory = Inventory(policy or InventoryPolicy())
    for observation in observations:
        inventory.add(observation.key, 1.0, explicit=True)
        inventory.observe([observation], now=1.0, utc=UTC)
    return inventory


def test_a_server_added_under_an_alias_is_renamed_and_still_found_by_the_alias() -> None:
    inventory = Inventory(InventoryPolicy())
    inventory.add(ALIAS, 1.0, explicit=True)
    changes = inventory.observe([polled(Instance(key=ALIAS, server_id=7), own_key=OWN)], now=1.0, utc=UTC)
    assert changes.renamed == ((ALIAS, OWN),)
    assert list(inventory.instances) == [OWN]
    assert inventory.instances[OWN].server_id == 7
    assert inventory.instances[OWN].also_known_as == (ALIAS,)
    assert inventory.topology(1.0).named(ALIAS) == OWN
    assert not inventory.add(ALIAS, 2.0, explicit=True), "it is known"
    late = inventory.observe([polled(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert late.renamed == (), "a late report under the alias is dropped"


def test_a_replica_of_an_alias_is_linked_to_the_server_in_either_polling_order() -> None:
    replica = polled(
        Instance(key=REPLICA, master_key=ALIAS, channels=(Channel(master_key=ALIAS),), replicas=(ALIAS,))
    )
    server = polled(Instance(key=ALIAS, replicas=(REPLICA,)), own_key=OWN)
    for order in ((replica, server), (server, replica)):
        inventory = inventory_with(*order)
        assert set(inventory.instances) == {OWN, REPLICA}
        known = inventory.instances[REPLICA]
        assert (known.master_key, known.replicas) == (OWN, (OWN,))
        assert known.channels[0].master_key == OWN
        assert [server.key for server in inventory.topology(1.0).replicas_of(OWN)] == [REPLICA]


def test_a_server_discovered_under_two_names_is_merged() -> None:
    inventory = inventory_with(
        polled(Instance(key=OWN, server_id=1)), polled(Instance(key=ALIAS), own_key=OWN)
    )
    assert list(inventory.instances) == [OWN]


def test_registrations_follow_a_renamed_server() -> None:
    inventory = inventory_with(polled(Instance(key=ALIAS)))
    inventory.set_registered(ALIAS, is_downtimed=True, downtime_owner="me")
    inventory.observe([polled(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert inventory.instances[OWN].downtime_owner == "me"


def test_a_deposed_master_keeps_its_name_until_it_has_rejoined() -> None:
    inventory = inventory_with(polled(Instance(key=ALIAS)))
    inventory.set_identities([ClusterIdentity(id="c", master_key=REPLICA, deposed=frozenset({ALIAS}))])
    inventory.observe([polled(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert list(inventory.instances) == [ALIAS]


def test_a_servers_aliases_survive_a_restart() -> None:
    before = inventory_with(polled(Instance(key=ALIAS), own_key=OWN))
    inventory = Inventory(InventoryPolicy())
    inventory.restore([*before.instances.values(), Instance(key=ALIAS)])
    assert list(inventory.instances) == [OWN], "a stored row under the alias is ignored"
    inventory.add(REPLICA, 1.0)
    inventory.observe([polled(Instance(key=REPLICA, master_key=ALIAS))], now=1.0, utc=UTC)
    assert inventory.instances[REPLICA].master_key == OWN


def test_names_that_are_reset_are_learned_again() -> None:
    inventory = inventory_with(polled(Instance(key=ALIAS), own_key=OWN))
    inventory.reset_names()
    assert inventory.instances[OWN].also_known_as == ()
    assert inventory.add(ALIAS, 2.0)
    inventory.observe([polled(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert list(inventory.instances) == [OWN]


def test_a_host_name_is_looked_up_before_the_server_is_added() -> None:
    inventory = Inventory(InventoryPolicy(names=NamePolicy(method="cname")))
    assert not inventory.add(ALIAS, 1.0, explicit=True)
    assert inventory.names.names_to_look_up(1.0) == {"db-alias"}
    assert inventory.host_resolved("db-alias", "db-1", 1.0) == {OWN}
    assert list(inventory.instances) == [OWN]
    changes = inventory.observe([polled(Instance(key=OWN, replicas=(REPLICA,)))], now=1.0, utc=UTC)
    assert changes.discovered == frozenset()
    assert inventory.host_resolved("db-2", None, 1.0) == {REPLICA}, (
        "a name that does not resolve stands for itself"
    )


def test_a_server_added_under_an_unresolved_name_is_renamed_once_the_name_resolves() -> None:
    inventory = Inventory(InventoryPolicy(names=NamePolicy(method="cname")))
    inventory.add(ALIAS, 1.0, explicit=True)
    assert inventory.host_resolved("db-alias", None, 1.0) == {ALIAS}
    inventory.observe([polled(Instance(key=ALIAS, server_id=7))], now=1.0, utc=UTC)
    inventory.host_resolved("db-2", "db-2", 1.0)
    inventory.add(REPLICA, 1.0)
    inventory.observe([polled(Instance(key=REPLICA, master_key=ALIAS))], now=1.0, utc=UTC)
    assert inventory.take_renames() == ()
    assert inventory.host_resolved("db-alias", "db-1", 61.0) == frozenset()
    assert (inventory.take_renames(), inventory.take_renames()) == (((ALIAS, OWN),), ())
    assert set(inventory.instances) == {OWN, REPLICA}
    assert (inventory.instances[OWN].server_id, inventory.instances[OWN].also_known_as) == (7, (ALIAS,))
    assert inventory.instances[REPLICA].master_key == OWN


def test_filters_apply_to_both_the_given_and_the_resolved_name() -> None:
    for ignored in (ALIAS, OWN):
        policy = InventoryPolicy(
            names=NamePolicy(method="cname"), ignores_host=lambda key, i=ignored: key == i
        )  # type: ignore[misc]
        inventory = Inventory(policy)
        inventory.add(ALIAS, 1.0, explicit=True)
        assert inventory.host_resolved("db-alias", "db-1", 1.0) == frozenset()
        assert not inventory.instances


# Filtered and long-unseen servers


def test_ignored_replicas_are_removed_from_their_sources_replica_list() -> None:
    policy = InventoryPolicy(ignores_replica=lambda key: key == REPLICA)
    inventory = inventory_with(polled(Instance(key=OWN, replicas=(ALIAS, REPLICA))), policy=policy)
    assert inventory.instances[OWN].replicas == (ALIAS,)
    assert set(inventory.instances) == {OWN, ALIAS}
    known_as = InventoryPolicy(ignores_replica=lambda key: key == OWN)
    inventory = inventory_with(polled(Instance(key=ALIAS), own_key=OWN), policy=known_as)
    inventory.add(REPLICA, 1.0)
    inventory.observe([polled(Instance(key=REPLICA, replicas=(ALIAS,)))], now=1.0, utc=UTC)
    assert inventory.instances[REPLICA].replicas == (), "nor under another name"


def test_a_known_server_that_matches_a_new_filter_is_shown_but_not_polled() -> None:
    inventory = inventory_with(
        polled(Instance(key=OWN, replicas=(REPLICA,))), polled(Instance(key=REPLICA, master_key=OWN))
    )
    assert set(inventory.watched) == {OWN, REPLICA}
    late = 1.0 + 3600.0
    assert [finding.analyzed_instance_key for finding in inventory.analysis(late)] == [OWN]
    inventory.policy = replace(inventory.policy, ignores_host=lambda key: key == OWN)
    assert inventory.watched == (REPLICA,)
    assert inventory.analysis(late) == (), "a filtered server is not analysed"
    assert OWN in inventory.topology(2.0).instances
    inventory.policy = InventoryPolicy()
    assert set(inventory.watched) == {OWN, REPLICA}


def test_a_filtered_server_is_forgotten_in_time_though_it_is_not_polled() -> None:
    inventory = Inventory(InventoryPolicy(ignores_host=lambda key: key == ALIAS))
    inventory.restore([Instance(key=ALIAS, last_seen_timestamp="2026-11-01T00:00:00Z")], 1.0)
    assert inventory.polls.long_unseen_servers(602.0, "2026-11-20T00:00:00Z", 3600.0) == (ALIAS,)


def test_a_server_that_replicates_as_an_ignored_user_is_not_kept() -> None:
    policy = InventoryPolicy(ignores_user=lambda user: user == "cdc")
    inventory = Inventory(policy)
    inventory.add(REPLICA, 1.0, explicit=True)
    changes = inventory.observe([polled(Instance(key=REPLICA, replication_user="cdc"))], now=1.0, utc=UTC)
    assert changes.dropped == {REPLICA}
    assert changes.polled == ()
    assert "DiscoveryIgnoreReplicationUsernameFilters" in changes.messages[0][1]
    assert not inventory.instances
    assert not inventory.add(REPLICA, 30.0)
    assert inventory.add(REPLICA, 62.0), "it is checked again if rediscovered later"


def test_logging_of_servers_with_an_ignored_user_can_be_disabled() -> None:
    inventory = Inventory(InventoryPolicy(ignores_user=bool, logs_ignored_users=False))
    inventory.add(REPLICA, 1.0, explicit=True)
    assert (
        inventory.observe([polled(Instance(key=REPLICA, replication_user="x"))], now=1.0, utc=UTC).messages
        == ()
    )


def test_the_sources_of_all_channels_are_found() -> None:
    channels = (Channel(name="a", master_key=OWN), Channel(name="b", master_key=ALIAS))
    inventory = inventory_with(polled(Instance(key=REPLICA, master_key=ALIAS, channels=channels)))
    assert set(inventory.instances) == {OWN, ALIAS, REPLICA}


def test_long_unseen_servers_are_listed() -> None:
    inventory = inventory_with(polled(Instance(key=OWN, replicas=(REPLICA,))))
    inventory.restore([Instance(key=ALIAS, last_seen_timestamp="2026-11-01T00:00:00Z")], 1.0)
    limit, all_later = "2026-11-20T00:00:00Z", "2026-11-23T00:00:00Z"
    assert inventory.polls.long_unseen_servers(9999.0, limit, 3600.0) == (), (
        "a restarted node polls a server before listing it"
    )
    away = [Observation(key=key, outcome=CheckOutcome.UNREACHABLE, error="why") for key in (ALIAS, REPLICA)]
    inventory.observe(away, now=2.0, utc=UTC)
    assert inventory.polls.long_unseen_servers(600.0, limit, 3600.0) == (), (
        "not before it has been tried for a while"
    )
    assert inventory.polls.long_unseen_servers(602.0, limit, 3600.0) == (ALIAS,)
    assert inventory.polls.long_unseen_servers(3700.0, limit, 3600.0) == (REPLICA, ALIAS), (
        "a server that was never reachable is listed too"
    )
    assert inventory.polls.long_unseen_servers(3700.0, all_later, 3600.0) == (OWN, REPLICA, ALIAS)


# Results of detection queries

POLICY_WITH_QUERIES = InventoryPolicy(
    classification=ClassificationPolicy(
        data_center=r"^(\w+)-",
        queried=frozenset({"data_center", "instance_alias", "detected_promotion_rule", "semi_sync_priority"}),
    )
)


def test_a_query_result_is_kept_until_the_query_returns_a_new_value() -> None:
    detected = "instance_alias semi_sync_priority"
    inventory = inventory_with(
        polled(Instance(key=OWN, instance_alias="one", semi_sync_priority=3), detected=detected),
        policy=POLICY_WITH_QUERIES,
    )
    inventory.observe([polled(Instance(key=OWN))], now=2.0, utc=UTC)
    assert (inventory.instances[OWN].instance_alias, inventory.instances[OWN].semi_sync_priority) == (
        "one",
        3,
    )
    inventory.observe([polled(Instance(key=OWN), detected=detected)], now=3.0, utc=UTC)
    assert (inventory.instances[OWN].instance_alias, inventory.instances[OWN].semi_sync_priority) == ("", 0)


def test_an_empty_data_center_query_result_falls_back_to_the_host_name_pattern() -> None:
    inventory = inventory_with(
        polled(Instance(key=OWN, data_center="west"), detected="data_center"), policy=POLICY_WITH_QUERIES
    )
    assert inventory.instances[OWN].data_center == "west"
    inventory.observe([polled(Instance(key=OWN), detected="data_center")], now=2.0, utc=UTC)
    assert inventory.instances[OWN].data_center == "db"


def test_a_query_result_is_cleared_when_the_query_is_removed() -> None:
    inventory = inventory_with(
        polled(Instance(key=OWN, instance_alias="one"), detected="instance_alias"), policy=POLICY_WITH_QUERIES
    )
    inventory.policy = replace(POLICY_WITH_QUERIES, classification=ClassificationPolicy())
    assert inventory.instances[OWN].instance_alias == ""


@pytest.mark.parametrize(("rule", "is_candidate"), [("prefer", True), ("must_not", False)])
def test_a_queried_promotion_rule_overrides_a_registered_rule(rule: str, is_candidate: bool) -> None:
    inventory = inventory_with(
        polled(Instance(key=OWN, detected_promotion_rule=rule), detected="detected_promotion_rule"),
        policy=POLICY_WITH_QUERIES,
    )
    inventory.set_registered(OWN, promotion_rule="neutral", is_candidate=False)
    assert inventory.instances[OWN].promotion_rule == rule
    assert inventory.instances[OWN].is_candidate is is_candidate


def test_names_registered_for_a_host_are_checked_for_all_its_instances() -> None:
    second = InstanceKey("db-1", 3307)
    inventory = inventory_with(
        polled(Instance(key=OWN)), polled(Instance(key=second)), polled(Instance(key=REPLICA))
    )
    inventory.claim_names({"db-alias": "db-1", "db-2": "db-1"})
    assert inventory.names.names_to_check(1.0) == {
        ALIAS: OWN,
        InstanceKey("db-alias", 3307): second,
        InstanceKey("db-2", 3307): second,
    }, "a known instance is not checked as an alias"
