"""Servers under several names, servers that are left out, servers that are not seen any more."""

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


def seen(instance: Instance, *, own_key: InstanceKey | None = None, told: str = "") -> Observation:
    return Observation(
        key=instance.key,
        outcome=CheckOutcome.OK,
        instance=instance,
        own_key=own_key,
        detected_fields=frozenset(told.split()),
    )


def inventory_with(*observations: Observation, policy: InventoryPolicy | None = None) -> Inventory:
    inventory = Inventory(policy or InventoryPolicy())
    for observation in observations:
        inventory.add(observation.key, 1.0, explicit=True)
        inventory.observe([observation], now=1.0, utc=UTC)
    return inventory


def test_a_server_is_known_under_its_own_name_and_found_under_the_other() -> None:
    inventory = Inventory(InventoryPolicy())
    inventory.add(ALIAS, 1.0, explicit=True)
    changes = inventory.observe([seen(Instance(key=ALIAS, server_id=7), own_key=OWN)], now=1.0, utc=UTC)
    assert changes.renamed == ((ALIAS, OWN),)
    assert list(inventory.instances) == [OWN]
    assert inventory.instances[OWN].server_id == 7
    assert inventory.instances[OWN].also_known_as == (ALIAS,)
    assert inventory.topology(1.0).named(ALIAS) == OWN
    assert not inventory.add(ALIAS, 2.0, explicit=True), "it is known"
    late = inventory.observe([seen(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert late.renamed == (), "what its probe still tells of the other name is dropped"


def test_replicas_that_name_the_alias_as_their_source_hang_on_the_server_whichever_is_seen_first() -> None:
    replica = seen(
        Instance(key=REPLICA, master_key=ALIAS, channels=(Channel(master_key=ALIAS),), replicas=(ALIAS,))
    )
    server = seen(Instance(key=ALIAS, replicas=(REPLICA,)), own_key=OWN)
    for order in ((replica, server), (server, replica)):
        inventory = inventory_with(*order)
        assert set(inventory.instances) == {OWN, REPLICA}
        known = inventory.instances[REPLICA]
        assert (known.master_key, known.replicas) == (OWN, (OWN,))
        assert known.channels[0].master_key == OWN
        assert [one.key for one in inventory.topology(1.0).replicas_of(OWN)] == [REPLICA]


def test_two_names_that_were_found_apart_become_one_server() -> None:
    inventory = inventory_with(seen(Instance(key=OWN, server_id=1)), seen(Instance(key=ALIAS), own_key=OWN))
    assert list(inventory.instances) == [OWN]


def test_what_was_registered_goes_with_the_server() -> None:
    inventory = inventory_with(seen(Instance(key=ALIAS)))
    inventory.set_registered(ALIAS, is_downtimed=True, downtime_owner="me")
    inventory.observe([seen(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert inventory.instances[OWN].downtime_owner == "me"


def test_a_deposed_master_keeps_its_name_until_it_has_rejoined() -> None:
    inventory = inventory_with(seen(Instance(key=ALIAS)))
    inventory.set_identities([ClusterIdentity(id="c", master_key=REPLICA, deposed=frozenset({ALIAS}))])
    inventory.observe([seen(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert list(inventory.instances) == [ALIAS]


def test_names_survive_with_the_server_that_has_them() -> None:
    before = inventory_with(seen(Instance(key=ALIAS), own_key=OWN))
    inventory = Inventory(InventoryPolicy())
    inventory.restore([*before.instances.values(), Instance(key=ALIAS)])
    assert list(inventory.instances) == [OWN], "what is left in a store of the other name counts no more"
    inventory.add(REPLICA, 1.0)
    inventory.observe([seen(Instance(key=REPLICA, master_key=ALIAS))], now=1.0, utc=UTC)
    assert inventory.instances[REPLICA].master_key == OWN


def test_names_that_are_reset_are_learned_again() -> None:
    inventory = inventory_with(seen(Instance(key=ALIAS), own_key=OWN))
    inventory.reset_names()
    assert inventory.instances[OWN].also_known_as == ()
    assert inventory.add(ALIAS, 2.0)
    inventory.observe([seen(Instance(key=ALIAS), own_key=OWN)], now=2.0, utc=UTC)
    assert list(inventory.instances) == [OWN]


def test_a_host_name_is_looked_up_before_the_server_is_added() -> None:
    inventory = Inventory(InventoryPolicy(names=NamePolicy(method="cname")))
    assert not inventory.add(ALIAS, 1.0, explicit=True)
    assert inventory.names.names_to_look_up(1.0) == {"db-alias"}
    assert inventory.host_resolved("db-alias", "db-1", 1.0) == {OWN}
    assert list(inventory.instances) == [OWN]
    changes = inventory.observe([seen(Instance(key=OWN, replicas=(REPLICA,)))], now=1.0, utc=UTC)
    assert changes.discovered == frozenset()
    assert inventory.host_resolved("db-2", None, 1.0) == {REPLICA}, (
        "a name that does not resolve stands for itself"
    )


def test_a_server_that_was_taken_up_while_its_name_did_not_resolve_is_one_server_later() -> None:
    inventory = Inventory(InventoryPolicy(names=NamePolicy(method="cname")))
    inventory.add(ALIAS, 1.0, explicit=True)
    assert inventory.host_resolved("db-alias", None, 1.0) == {ALIAS}
    inventory.observe([seen(Instance(key=ALIAS, server_id=7))], now=1.0, utc=UTC)
    inventory.host_resolved("db-2", "db-2", 1.0)
    inventory.add(REPLICA, 1.0)
    inventory.observe([seen(Instance(key=REPLICA, master_key=ALIAS))], now=1.0, utc=UTC)
    assert inventory.take_renames() == ()
    assert inventory.host_resolved("db-alias", "db-1", 61.0) == frozenset()
    assert (inventory.take_renames(), inventory.take_renames()) == (((ALIAS, OWN),), ())
    assert set(inventory.instances) == {OWN, REPLICA}
    assert (inventory.instances[OWN].server_id, inventory.instances[OWN].also_known_as) == (7, (ALIAS,))
    assert inventory.instances[REPLICA].master_key == OWN


def test_filters_count_for_the_name_that_was_given_and_for_that_which_it_stands_for() -> None:
    for ignored in (ALIAS, OWN):
        policy = InventoryPolicy(
            names=NamePolicy(method="cname"), ignores_host=lambda key, i=ignored: key == i
        )  # type: ignore[misc]
        inventory = Inventory(policy)
        inventory.add(ALIAS, 1.0, explicit=True)
        assert inventory.host_resolved("db-alias", "db-1", 1.0) == frozenset()
        assert not inventory.instances


# who is left out


def test_replicas_that_are_not_to_be_followed_are_not_listed_either() -> None:
    policy = InventoryPolicy(ignores_replica=lambda key: key == REPLICA)
    inventory = inventory_with(seen(Instance(key=OWN, replicas=(ALIAS, REPLICA))), policy=policy)
    assert inventory.instances[OWN].replicas == (ALIAS,)
    assert set(inventory.instances) == {OWN, ALIAS}
    known_as = InventoryPolicy(ignores_replica=lambda key: key == OWN)
    inventory = inventory_with(seen(Instance(key=ALIAS), own_key=OWN), policy=known_as)
    inventory.add(REPLICA, 1.0)
    inventory.observe([seen(Instance(key=REPLICA, replicas=(ALIAS,)))], now=1.0, utc=UTC)
    assert inventory.instances[REPLICA].replicas == (), "nor under another name"


def test_a_known_server_that_is_left_out_from_now_on_is_shown_and_not_watched() -> None:
    inventory = inventory_with(
        seen(Instance(key=OWN, replicas=(REPLICA,))), seen(Instance(key=REPLICA, master_key=OWN))
    )
    assert set(inventory.watched) == {OWN, REPLICA}
    late = 1.0 + 3600.0
    assert [one.analyzed_instance_key for one in inventory.analysis(late)] == [OWN]
    inventory.policy = replace(inventory.policy, ignores_host=lambda key: key == OWN)
    assert inventory.watched == (REPLICA,)
    assert inventory.analysis(late) == (), "nobody looks: nothing is known to be wrong"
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
    changes = inventory.observe([seen(Instance(key=REPLICA, replication_user="cdc"))], now=1.0, utc=UTC)
    assert changes.dropped == {REPLICA}
    assert changes.polled == ()
    assert "DiscoveryIgnoreReplicationUsernameFilters" in changes.messages[0][1]
    assert not inventory.instances
    assert not inventory.add(REPLICA, 30.0)
    assert inventory.add(REPLICA, 62.0), "met again later, it is looked at again"


def test_whether_that_is_logged_is_configured() -> None:
    inventory = Inventory(InventoryPolicy(ignores_user=bool, logs_ignored_users=False))
    inventory.add(REPLICA, 1.0, explicit=True)
    assert (
        inventory.observe([seen(Instance(key=REPLICA, replication_user="x"))], now=1.0, utc=UTC).messages
        == ()
    )


def test_the_sources_of_all_channels_are_found() -> None:
    channels = (Channel(name="a", master_key=OWN), Channel(name="b", master_key=ALIAS))
    inventory = inventory_with(seen(Instance(key=REPLICA, master_key=ALIAS, channels=channels)))
    assert set(inventory.instances) == {OWN, ALIAS, REPLICA}


def test_long_unseen_servers_are_listed() -> None:
    inventory = inventory_with(seen(Instance(key=OWN, replicas=(REPLICA,))))
    inventory.restore([Instance(key=ALIAS, last_seen_timestamp="2026-11-01T00:00:00Z")], 1.0)
    limit, all_later = "2026-11-20T00:00:00Z", "2026-11-23T00:00:00Z"
    assert inventory.polls.long_unseen_servers(9999.0, limit, 3600.0) == (), (
        "a node that was away looks first"
    )
    away = [Observation(key=key, outcome=CheckOutcome.UNREACHABLE, error="why") for key in (ALIAS, REPLICA)]
    inventory.observe(away, now=2.0, utc=UTC)
    assert inventory.polls.long_unseen_servers(600.0, limit, 3600.0) == (), (
        "not before it has been tried for a while"
    )
    assert inventory.polls.long_unseen_servers(602.0, limit, 3600.0) == (ALIAS,)
    assert inventory.polls.long_unseen_servers(3700.0, limit, 3600.0) == (REPLICA, ALIAS), (
        "and who was never seen"
    )
    assert inventory.polls.long_unseen_servers(3700.0, all_later, 3600.0) == (OWN, REPLICA, ALIAS)


# what queries tell

ASKED = InventoryPolicy(
    classification=ClassificationPolicy(
        data_center=r"^(\w+)-",
        queried=frozenset({"data_center", "instance_alias", "detected_promotion_rule", "semi_sync_priority"}),
    )
)


def test_what_a_query_returned_stays_until_it_returns_something_else() -> None:
    told = "instance_alias semi_sync_priority"
    inventory = inventory_with(
        seen(Instance(key=OWN, instance_alias="one", semi_sync_priority=3), told=told), policy=ASKED
    )
    inventory.observe([seen(Instance(key=OWN))], now=2.0, utc=UTC)
    assert (inventory.instances[OWN].instance_alias, inventory.instances[OWN].semi_sync_priority) == (
        "one",
        3,
    )
    inventory.observe([seen(Instance(key=OWN), told=told)], now=3.0, utc=UTC)
    assert (inventory.instances[OWN].instance_alias, inventory.instances[OWN].semi_sync_priority) == ("", 0)


def test_a_place_that_a_query_takes_back_is_that_of_the_pattern_again() -> None:
    inventory = inventory_with(seen(Instance(key=OWN, data_center="west"), told="data_center"), policy=ASKED)
    assert inventory.instances[OWN].data_center == "west"
    inventory.observe([seen(Instance(key=OWN), told="data_center")], now=2.0, utc=UTC)
    assert inventory.instances[OWN].data_center == "db"


def test_what_is_not_queried_any_more_is_forgotten() -> None:
    inventory = inventory_with(
        seen(Instance(key=OWN, instance_alias="one"), told="instance_alias"), policy=ASKED
    )
    inventory.policy = replace(ASKED, classification=ClassificationPolicy())
    assert inventory.instances[OWN].instance_alias == ""


@pytest.mark.parametrize(("rule", "is_candidate"), [("prefer", True), ("must_not", False)])
def test_a_promotion_rule_that_a_query_tells_goes_before_a_registered_one(
    rule: str, is_candidate: bool
) -> None:
    inventory = inventory_with(
        seen(Instance(key=OWN, detected_promotion_rule=rule), told="detected_promotion_rule"), policy=ASKED
    )
    inventory.set_registered(OWN, promotion_rule="neutral", is_candidate=False)
    assert inventory.instances[OWN].promotion_rule == rule
    assert inventory.instances[OWN].is_candidate is is_candidate


def test_names_that_are_registered_for_a_host_are_claims_for_all_its_instances() -> None:
    second = InstanceKey("db-1", 3307)
    inventory = inventory_with(
        seen(Instance(key=OWN)), seen(Instance(key=second)), seen(Instance(key=REPLICA))
    )
    inventory.claim_names({"db-alias": "db-1", "db-2": "db-1"})
    assert inventory.names.names_to_check(1.0) == {
        ALIAS: OWN,
        InstanceKey("db-alias", 3307): second,
        InstanceKey("db-2", 3307): second,
    }, "what is an instance itself is not said to be another"
