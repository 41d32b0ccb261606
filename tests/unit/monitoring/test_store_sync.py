"""Synchronising the inventory with a real store, as the leader and as a follower."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.host.times import add_seconds, utc_now
from services.model.instance import CheckOutcome, Observation
from services.model.keys import NO_KEY
from services.model.records.recoveries import AuditEntry, DeposedMaster
from services.model.records.registrations import CandidateRule, Downtime
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.clusters import StoredCluster
from services.store.store import Store
from tests.unit.monitoring.stored_cluster import (
    CLUSTER,
    NEW,
    OLD,
    OTHER,
    UTC,
    master,
    observe,
    replica,
    store_instances,
)


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    opened = await Store.open(tmp_path / "orchestray.db")
    yield opened
    await opened.close()


def make_node(store: Store, *, is_leader: bool = False) -> tuple[Inventory, StoreSync]:
    inventory = Inventory(InventoryPolicy())
    store_sync = StoreSync(store, inventory, lambda *_: None)
    store_sync.is_leader = is_leader
    return inventory, store_sync


async def test_concurrent_calls_give_a_cluster_only_one_identity(store: Store) -> None:
    inventory, store_sync = make_node(store, is_leader=True)
    observe(inventory, master(), replica(NEW))
    snapshot = inventory.topology(1.0)
    await asyncio.gather(*(store_sync.identify(snapshot) for _ in range(4)))
    assert [record.master_key for record in await store.clusters.load()] == [OLD]


async def test_a_follower_creates_no_cluster_identity(store: Store) -> None:
    inventory, store_sync = make_node(store)
    observe(inventory, master())
    await store_sync.identify(inventory.topology(1.0))
    assert await store.clusters.load() == ()


async def test_a_follower_adds_and_forgets_servers_as_the_leader_does(store: Store) -> None:
    inventory, store_sync = make_node(store)
    await store_sync.load()
    observe(inventory, master())  # discovered locally, so it is not in the store
    assert await store_sync.synchronise() is False
    await store_instances(store, replica(NEW), replica(OTHER))
    assert await store_sync.synchronise() is True
    assert set(inventory.instances) == {OLD, NEW, OTHER}
    await store.instances.forget([OTHER])
    assert await store_sync.synchronise() is True
    assert set(inventory.instances) == {OLD, NEW}
    assert await store_sync.synchronise() is False


async def test_a_cluster_without_servers_is_forgotten_with_its_alias(store: Store) -> None:
    inventory, store_sync = make_node(store, is_leader=True)
    observe(inventory, master(), replica(NEW))
    await store_sync.identify(inventory.topology(1.0))
    (record,) = await store.clusters.load()
    await store.clusters.set_alias(record.id, "shop", AuditEntry(at=UTC, type="set-cluster-alias"))
    await store_sync.synchronise()
    await store_sync.clusters.forget_empty(10.0, 60.0)
    inventory.forget([OLD], 10.0)  # its replica remains
    await store_sync.clusters.forget_empty(99.0, 60.0)
    assert [record.alias for record in await store.clusters.load()] == ["shop"]
    inventory.forget([NEW], 100.0)
    await store_sync.clusters.forget_empty(100.0, 60.0)
    store_sync.is_leader = False
    await store_sync.clusters.forget_empty(130.0, 60.0)
    store_sync.is_leader = True
    await store_sync.clusters.forget_empty(140.0, 60.0)
    await store_sync.clusters.forget_empty(199.0, 60.0)
    assert len(await store.clusters.load()) == 1, "counted from when this node became the leader"
    await store_sync.clusters.forget_empty(200.0, 60.0)
    assert await store.clusters.load() == ()
    assert "cluster shop was removed" in (await store.audit.page())[0].message
    observe(inventory, master(), now=201.0)
    assert inventory.topology(201.0).clusters[0].alias == str(OLD)


async def test_a_renamed_server_keeps_its_cluster_and_registrations(
    store: Store,
) -> None:
    inventory, store_sync = make_node(store, is_leader=True)
    observe(inventory, master())
    await store_sync.identify(inventory.topology(1.0))
    await store_instances(store, master())
    downtime = Downtime(key=OLD, owner="me", reason="why", begins_at=UTC, ends_at="2099-01-01T00:00:00Z")
    await store.registrations.begin_downtime(downtime)
    named = Observation(key=OLD, outcome=CheckOutcome.OK, instance=master(), own_key=NEW)
    (renamed,) = inventory.observe([named], now=2.0, utc=UTC).renamed
    await store_sync.renamed(*renamed)
    await store_sync.synchronise()
    assert inventory.instances[NEW].downtime_owner == "me"
    assert [record.master_key for record in await store.clusters.load()] == [NEW]
    assert [cluster.master_key for cluster in inventory.topology(3.0).clusters] == [NEW]
    assert inventory.topology(3.0).clusters[0].id == (await store.clusters.load())[0].id
    assert OLD not in {known.key for known in await store.instances.load_all()}
    audit = [entry.message for entry in await store.audit.page()]
    assert f"{OLD} is now known as {NEW}" in audit


async def test_the_leader_does_not_reload_its_servers_from_the_store(store: Store) -> None:
    inventory, store_sync = make_node(store, is_leader=True)
    await store_sync.load()
    observe(inventory, master())
    await store_instances(store, replica(NEW))
    assert await store_sync.synchronise() is False
    assert set(inventory.instances) == {OLD}


async def test_the_leader_learns_the_seeds_of_other_nodes(store: Store) -> None:
    inventory, store_sync = make_node(store, is_leader=True)
    _, follower_sync = make_node(store)
    await store_sync.synchronise()
    follower_sync.seed([OLD, NEW])
    await follower_sync.synchronise()
    assert await store_sync.synchronise() is True
    assert set(inventory.instances) == {OLD, NEW}
    assert await store_sync.synchronise() is False


async def test_a_seed_of_another_node_that_was_forgotten_stays_forgotten(store: Store) -> None:
    inventory, store_sync = make_node(store, is_leader=True)
    _, follower_sync = make_node(store)
    follower_sync.seed([OLD])
    await follower_sync.synchronise()
    await store_sync.synchronise()
    inventory.forget([OLD], time.monotonic())
    assert await store_sync.synchronise() is False, "the store still has the seed"
    await store_sync.forget([OLD])
    await follower_sync.synchronise()
    assert await store_sync.synchronise() is False
    assert await store.instances.load_all() == ()


async def test_a_store_that_refuses_inserts_is_still_read_and_gets_the_seeds_later(store: Store) -> None:
    inventory, follower_sync = make_node(store)
    await store_instances(store, replica(NEW))
    follower_sync.seed([OLD])
    refuse = (
        "CREATE TRIGGER refuse BEFORE INSERT ON known_instances BEGIN SELECT RAISE(ABORT, 'read-only'); END"
    )
    await store.database.write(lambda c: c.exec_driver_sql(refuse))
    assert await follower_sync.synchronise() is True
    assert set(inventory.instances) == {NEW}
    await store.database.write(lambda c: c.exec_driver_sql("DROP TRIGGER refuse"))
    await follower_sync.synchronise()
    assert {known.key for known in await store.instances.load_all()} == {OLD, NEW}


async def test_a_promotion_is_not_undone_by_a_synchronisation_that_read_before_it(store: Store) -> None:
    inventory, store_sync = make_node(store)
    await store_sync.load()
    observe(inventory, master(), replica(NEW))
    await store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
    await store_sync.synchronise()

    read = store_sync.clusters.read

    async def read_and_then_a_promotion():
        stored = await read()
        store_sync.clusters.promoted(CLUSTER, OLD, NEW)
        return stored

    store_sync.clusters.read = read_and_then_a_promotion
    await store_sync.synchronise()
    identity = inventory.identity(CLUSTER)
    assert identity is not None
    assert identity.master_key == NEW
    assert identity.deposed == {OLD}


async def test_a_promoted_server_that_has_not_been_polled_since_is_the_master(store: Store) -> None:
    inventory, store_sync = make_node(store)
    observe(inventory, master(), replica(NEW), replica(OTHER))
    await store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
    await store_sync.synchronise()
    store_sync.clusters.promoted(CLUSTER, OLD, NEW)
    observe(inventory, replica(OTHER, of=NEW), now=2.0)
    cluster = inventory.topology(2.0).cluster_of(NEW)
    assert cluster is not None
    assert (cluster.id, cluster.master_key, cluster.is_fragment) == (CLUSTER, NEW, False)
    assert OTHER in cluster.instance_keys
    promoted = inventory.instances[NEW]
    assert promoted.master_key == NO_KEY
    assert not promoted.read_only
    # The new master inherits the old master's semi-sync guarantee.
    assert promoted.semi_sync_unbroken
    assert promoted.semi_sync_master_wait_count == 1


async def test_a_restart_restores_the_new_master_even_if_its_stored_state_predates_promotion(
    store: Store,
) -> None:
    await store_instances(store, master(), replica(NEW), replace(replica(OTHER), master_key=NEW))
    await store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
    deposed = DeposedMaster(
        cluster_id=CLUSTER, key=OLD, deposed_at=UTC, until="2100-01-01T00:00:00Z", term=1, recovery_uid="1:a"
    )
    await store.clusters.promote(CLUSTER, expected=OLD, master=NEW, at=UTC, term=1, deposed=deposed)
    inventory, store_sync = make_node(store)
    await store_sync.load()
    cluster = inventory.topology(1.0).cluster_of(OTHER)
    assert cluster is not None
    assert cluster.master_key == NEW
    assert inventory.instances[NEW].master_key == NO_KEY
    await store_sync.close()


async def test_stored_state_that_is_newer_than_a_promotion_is_kept(store: Store) -> None:
    """The promoted server has since been made a replica of a third server."""
    await store_instances(store, master(), replica(NEW, of=OTHER), master(OTHER))
    await store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
    deposed = DeposedMaster(
        cluster_id=CLUSTER, key=OLD, deposed_at=UTC, until="2100-01-01T00:00:00Z", term=1, recovery_uid="1:a"
    )
    await store.clusters.promote(CLUSTER, expected=OLD, master=NEW, at=UTC, term=1, deposed=deposed)
    inventory, store_sync = make_node(store)
    await store_sync.load()
    assert inventory.instances[NEW].master_key == OTHER
    await store_sync.close()


async def test_a_promotion_rule_and_a_downtime_end_on_time_without_reading_the_store_again(
    store: Store,
) -> None:
    """A rule becomes neutral CandidateInstanceExpireMinutes after it was registered."""
    inventory, store_sync = make_node(store)
    observe(inventory, master(), replica(NEW))
    now = utc_now()
    await store.registrations.register_candidate(
        CandidateRule(key=NEW, promotion_rule="must_not", last_suggested=now, expires_at=add_seconds(now, 60))
    )
    await store.registrations.begin_downtime(
        Downtime(key=OLD, owner="dba", reason="upgrade", begins_at=now, ends_at=add_seconds(now, 120))
    )
    await store_sync.synchronise()
    assert inventory.instances[NEW].promotion_rule == "must_not"
    assert inventory.instances[OLD].is_downtimed
    store_sync.apply_registrations(add_seconds(now, 60))
    assert inventory.instances[NEW].promotion_rule == "neutral"
    assert inventory.instances[OLD].is_downtimed
    store_sync.apply_registrations(add_seconds(now, 120))
    assert not inventory.instances[OLD].is_downtimed
    assert inventory.instances[OLD].downtime_reason == ""


async def test_a_lost_server_that_replicates_again_is_not_downtimed_any_more(store: Store) -> None:
    inventory, store_sync = make_node(store)
    now = time.monotonic()
    observe(inventory, master(), replica(NEW), replica(OTHER), now=now)
    long_ago = add_seconds(utc_now(), -61)
    for key, reason in ((NEW, "lost-in-recovery"), (OTHER, "upgrade")):
        downtime = Downtime(
            key=key, owner="n", reason=reason, begins_at=long_ago, ends_at=add_seconds(long_ago, 365 * 86400)
        )
        await store.registrations.begin_downtime(downtime)
    await store_sync.synchronise()
    assert inventory.instances[NEW].is_downtimed, "only the leader ends the downtime"
    store_sync.is_leader = True
    await store_sync.synchronise()
    assert not inventory.instances[NEW].is_downtimed
    assert [downtime.key for downtime in await store.registrations.downtimes(utc_now())] == [OTHER]
