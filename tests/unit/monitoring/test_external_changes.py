"""Topology changes made outside orchestray: a deposed master rejoins, or the master is changed."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import Baseline, ClusterRecord, Member, Place, Role, WriteState
from services.model.records.recoveries import DeposedMaster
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


class StoreSyncNode:
    """A leader with one cluster, in which NEW has replaced the deposed master OLD."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.messages: list[str] = []
        self.inventory = Inventory(InventoryPolicy())
        self.store_sync = StoreSync(store, self.inventory, self._event)
        self.store_sync.is_leader = True

    def _event(self, _kind: str, text: str, *_: object) -> None:
        with closing(sqlite3.connect(self.store.database.path)) as connection:
            audited = connection.execute("SELECT message FROM audit_log").fetchall()
        assert (text,) in audited, "the audit entry is written before the event"
        self.messages.append(text)

    async def start(self, *, seen_again: bool = True) -> None:
        await self.store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
        deposed = DeposedMaster(
            cluster_id=CLUSTER,
            key=OLD,
            deposed_at=UTC,
            until="2100-01-01T00:00:00Z",
            term=1,
            recovery_uid="1",
        )
        await self.store.clusters.promote(CLUSTER, expected=OLD, master=NEW, at=UTC, term=1, deposed=deposed)
        if seen_again:
            await self.store.clusters.seen_again(CLUSTER, OLD, UTC)
        await self.store_sync.synchronise()

    async def observe(self, *instances: Instance, now: float = 1.0) -> frozenset[InstanceKey]:
        for instance in instances:
            self.inventory.add(instance.key, 1.0, explicit=True)
        seen = [
            Observation(key=instance.key, outcome=CheckOutcome.OK, instance=instance)
            for instance in instances
        ]
        self.inventory.observe(seen, now=now, utc=UTC)
        return await self.store_sync.outside_changes.record(self.inventory.topology(now))

    async def deposed(self) -> list[InstanceKey]:
        return [deposed.key for deposed in await self.store.clusters.deposed_masters()]

    async def master(self) -> InstanceKey:
        (record,) = await self.store.clusters.load()
        return record.master_key


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[StoreSyncNode]:
    store = await Store.open(tmp_path / "orchestray.db")
    yield StoreSyncNode(store)
    await store.close()


@pytest.mark.parametrize("source", [NEW, OTHER], ids=["directly", "through another"])
async def test_a_master_that_replicates_from_its_successor_is_no_longer_deposed(
    node: StoreSyncNode, source: InstanceKey
) -> None:
    await node.start()
    ended = await node.observe(master(NEW), replica(OTHER, of=NEW), replica(OLD, of=source))
    assert ended == {OLD}
    assert await node.deposed() == []
    assert node.store_sync.clusters.deposed_to_recheck(UTC) == frozenset()
    (entry,) = await node.store.audit.page(instance=OLD)
    assert entry.type == "deposed"
    assert f"replicates from {NEW}" in entry.message
    assert await node.store_sync.outside_changes.record(node.inventory.topology(1.0)) == frozenset()
    assert len(await node.store.audit.page()) == 1, "reported once"


@pytest.mark.parametrize(
    "instead",
    [
        {"read_only": False},
        {"receiver_state": ThreadState.OTHER},
        {"receiver_state": ThreadState.STOPPED},
        {"master_key": InstanceKey("elsewhere", 3306)},
    ],
    ids=str,
)
async def test_a_master_stays_deposed_unless_it_is_a_working_read_only_replica(
    node: StoreSyncNode, instead: dict[str, object]
) -> None:
    await node.start()
    assert await node.observe(master(NEW), replace(replica(OLD, of=NEW), **instead)) == frozenset()  # type: ignore[arg-type]
    assert await node.deposed() == [OLD]


@pytest.mark.parametrize(
    ("instead", "is_ended"),
    [({}, True), ({"read_only": False}, False), ({"receiver_state": ThreadState.OTHER}, False)],
    ids=str,
)
async def test_a_read_only_replica_in_another_cluster_is_no_longer_deposed(
    node: StoreSyncNode, instead: dict[str, object], is_ended: bool
) -> None:
    await node.store.clusters.create(StoredCluster(id="another", master_key=OTHER))
    await node.start()
    await node.observe(master(NEW), master(OTHER), replace(replica(OLD, of=OTHER), **instead))
    assert await node.deposed() == ([] if is_ended else [OLD])


async def test_a_master_stays_deposed_until_it_has_been_polled_again(node: StoreSyncNode) -> None:
    await node.start(seen_again=False)
    assert await node.observe(master(NEW), replica(OLD, of=NEW)) == frozenset()
    assert await node.deposed() == [OLD]


async def test_a_read_of_the_store_that_overlaps_a_rejoin_or_a_switch_does_not_undo_it(
    node: StoreSyncNode,
) -> None:
    await node.start()
    clusters = node.store_sync.clusters
    for key, other in ((NEW, OLD), (OLD, NEW)):
        stored = await clusters.read()
        await node.observe(master(key), replica(other, of=key))
        clusters.take_over(stored, report=True)
        assert not clusters.deposed_keys and node.inventory.identity(CLUSTER).master_key == key


async def test_a_manual_change_of_master_is_recorded(node: StoreSyncNode) -> None:
    await node.start()
    await node.observe(replica(NEW, of=OTHER), master(OTHER))
    assert await node.master() == OTHER
    identity = node.inventory.identity(CLUSTER)
    assert identity is not None
    assert identity.master_key == OTHER
    assert any(f"{OTHER} is the new master; the old master {NEW}" in line for line in node.messages)


async def test_a_writable_deposed_master_is_reinstated_only_after_its_deposal_is_ended(
    node: StoreSyncNode,
) -> None:
    """Making the successor its replica is not enough: an operator has to end the deposal."""
    await node.start()
    await node.observe(replica(NEW, of=OLD), master(OLD))
    assert await node.master() == NEW
    await node.store.clusters.rejoined(CLUSTER, OLD)
    await node.store_sync.synchronise()
    await node.store_sync.outside_changes.record(node.inventory.topology(2.0))
    assert await node.master() == OLD


async def test_a_follower_records_no_changes(node: StoreSyncNode) -> None:
    await node.start()
    node.store_sync.is_leader = False
    assert await node.observe(master(NEW), replica(OLD, of=NEW)) == frozenset()
    assert await node.deposed() == [OLD]


async def test_a_follower_reports_the_leaders_promotion_once(tmp_path: Path) -> None:
    store = await Store.open(tmp_path / "orchestray.db")
    messages: list[str] = []
    store_sync = StoreSync(store, Inventory(InventoryPolicy()), lambda _kind, text, *_: messages.append(text))
    try:
        await store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
        await store_sync.load()
        deposed = DeposedMaster(
            cluster_id=CLUSTER, key=OLD, deposed_at=UTC, until=UTC, term=1, recovery_uid="1"
        )
        await store.clusters.promote(CLUSTER, expected=OLD, master=NEW, at=UTC, term=1, deposed=deposed)
        for _ in range(2):
            await store_sync.synchronise()
        assert messages == [f"{NEW} was promoted to replace {OLD}"]
    finally:
        await store_sync.close()


@pytest.mark.parametrize("receiver", [ThreadState.RUNNING, ThreadState.OTHER])
async def test_a_deposed_master_is_reinstated_once_its_successor_replicates_from_it(
    node: StoreSyncNode, receiver: ThreadState
) -> None:
    await node.start()
    await node.observe(replace(master(OLD), read_only=True), replace(replica(NEW), receiver_state=receiver))
    expected = (OLD, []) if receiver is ThreadState.RUNNING else (NEW, [OLD])
    assert (await node.master(), await node.deposed()) == expected
    assert node.store_sync.clusters.deposed_keys == set(expected[1])


async def test_a_poll_from_before_the_end_of_the_failover_does_not_reinstate_the_old_master(
    node: StoreSyncNode,
) -> None:
    await node.start()
    node.store_sync.clusters.promoted(CLUSTER, OLD, NEW)
    servers = replace(master(OLD), read_only=True), replica(NEW)

    await node.observe(*servers)
    assert await node.master() == NEW

    await node.observe(*servers, now=2.0)
    assert await node.master() == OLD


@pytest.mark.parametrize(("held", "is_reinstated"), [("", False), ("1-5", False), ("1-9", True)])
async def test_a_read_only_deposed_master_is_reinstated_only_with_the_data_of_its_successor(
    node: StoreSyncNode, held: str, is_reinstated: bool
) -> None:
    await node.start()
    uuid = "00000000-0000-0000-0000-000000000001"
    await node.observe(
        replace(master(OLD), read_only=True, gtid_mode="ON", executed_gtid_set=held and f"{uuid}:{held}"),
        replace(replica(NEW), gtid_mode="ON", executed_gtid_set=f"{uuid}:1-9"),
    )
    assert (await node.master(), await node.deposed()) == ((OLD, []) if is_reinstated else (NEW, [OLD]))


async def load_with_detached_replica(node: StoreSyncNode, old: InstanceKey, detached: InstanceKey) -> None:
    members = (
        Member(key=old, role=Role.MASTER),
        Member(key=NEW, role=Role.REPLICA),
        Member(key=detached, role=Role.REPLICA, baseline=Baseline(place=Place.DETACHED)),
    )
    await node.store.clusters.create(StoredCluster(id=CLUSTER, master_key=old))
    await node.store.clusters.create(StoredCluster(id="detached", master_key=detached))
    await store_instances(
        node.store, master(old), replica(NEW, of=old), replace(master(detached), read_only=True)
    )
    await node.store_sync.load()
    record = ClusterRecord(master=old, members=members, writes=WriteState.WRITABLE)
    node.inventory.cluster_records.adopt(CLUSTER, record)
    node.inventory.findings(1.0)


@pytest.mark.parametrize("analyses_first", [True, False])
async def test_a_manual_promotion_is_recorded_for_the_right_cluster_if_the_old_master_is_polled_last(
    node: StoreSyncNode, analyses_first: bool
) -> None:
    """OTHER was detached earlier and has a cluster of its own, which must not claim the new master."""
    await load_with_detached_replica(node, OLD, OTHER)

    await node.observe(master(NEW), replica(OTHER, of=NEW))
    observe(node.inventory, replace(master(OLD), read_only=True), now=2.0)
    for now in (2.0, 3.0):
        if analyses_first or now > 2.0:
            node.inventory.findings(now)
        await node.store_sync.outside_changes.record(node.inventory.topology(now))
    assert await node.deposed() == [OLD]
    assert [(record.id, record.master_key) for record in await node.store.clusters.load()] == [(CLUSTER, NEW)]


@pytest.mark.parametrize("has_stayed", [True, False], ids=["replica stayed", "replica moved"])
async def test_a_manual_promotion_is_not_inferred_before_the_old_masters_replica_is_polled(
    node: StoreSyncNode, has_stayed: bool
) -> None:
    members = (Member(key=OLD, role=Role.MASTER), Member(key=NEW), Member(key=OTHER))
    await node.store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
    await store_instances(node.store, master(OLD), replica(NEW), replica(OTHER))
    await node.store_sync.load()
    node.inventory.cluster_records.adopt(
        CLUSTER, ClusterRecord(master=OLD, members=members, writes=WriteState.WRITABLE)
    )

    async def poll(now: float, *servers: Instance) -> None:
        observe(node.inventory, *servers, now=now)
        node.inventory.findings(now)
        await node.store_sync.outside_changes.record(node.inventory.topology(now))

    await poll(1.0, master(NEW), replace(master(OLD), read_only=True, started_at=5000))
    assert await node.deposed() == []
    await poll(1.2, replica(OTHER, of=OLD if has_stayed else NEW))
    assert await node.deposed() == ([] if has_stayed else [OLD])


@pytest.mark.parametrize(("old", "detached"), [(OLD, OTHER), (OTHER, OLD)], ids=str)
async def test_a_manual_switch_keeps_its_cluster_if_a_detached_replica_follows_too(
    node: StoreSyncNode,
    old: InstanceKey,
    detached: InstanceKey,
) -> None:
    await load_with_detached_replica(node, old, detached)

    observe(node.inventory, master(NEW), replica(old, of=NEW), replica(detached, of=NEW), now=2.0)
    for now in (2.0, 3.0, 4.0):
        node.inventory.findings(now)
        await node.store_sync.outside_changes.record(node.inventory.topology(now))

    assert [(record.id, record.master_key) for record in await node.store.clusters.load()] == [(CLUSTER, NEW)]
    assert not any(f"the old master {detached}" in message for message in node.messages)


async def test_the_old_master_of_a_takeover_forms_no_cluster_before_it_has_a_channel(
    node: StoreSyncNode,
) -> None:
    await node.store.clusters.create(StoredCluster(id=CLUSTER, master_key=OLD))
    await node.store_sync.synchronise()
    await node.observe(master(OLD), replica(NEW))
    await node.store.clusters.promote(CLUSTER, expected=OLD, master=NEW, at=UTC, term=1, deposed=None)
    node.store_sync.clusters.promoted(CLUSTER, OLD, NEW)
    await node.observe(replace(master(OLD), read_only=True), master(NEW), now=2.0)

    await node.store_sync.synchronise()
    await node.store_sync.identify(node.inventory.topology(2.0))
    assert await node.master() == NEW
    assert node.inventory.topology(2.0).cluster_of(OLD).is_fragment

    await node.observe(replace(replica(OLD), master_key=NEW), now=3.0)
    await node.store_sync.synchronise()
    assert not node.store_sync.clusters.deposed_keys


async def test_required_gtids_are_stored_at_once_and_outlast_an_older_poll(node: StoreSyncNode) -> None:
    await node.start()
    origin = "00000000-0000-0000-0000-000000000001"
    await node.observe(replace(master(NEW), executed_gtid_set=f"{origin}:1-5"))
    node.inventory.cluster_records.update(1.0)

    await node.store_sync.require_gtids(NEW, f"{origin}:1-9")
    node.inventory.cluster_records.polled(master(NEW), master(NEW))
    node.inventory.cluster_records.update(2.0)

    assert node.inventory.instances[NEW].cluster_record.required_gtids == f"{origin}:1-9"
    assert f"{origin}:1-9" in (await node.store.cluster_records.load())[CLUSTER]
