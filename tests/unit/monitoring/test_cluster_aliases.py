"""Conflicts over a suggested cluster alias: the assignment survives restarts and is reported once."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.model.classification import ClassificationPolicy
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.store import Store
from tests.unit.monitoring.stored_cluster import UTC, master, replica

A, A2, B, B2 = (InstanceKey(name, 3306) for name in ("a1", "a2", "b1", "b2"))


class StoreSyncNode:
    def __init__(self, store: Store, *, is_leader: bool = True) -> None:
        self.messages: list[str] = []
        classification = ClassificationPolicy(queried=frozenset({"suggested_cluster_alias"}))
        self.inventory = Inventory(InventoryPolicy(classification=classification))
        self.store_sync = StoreSync(store, self.inventory, lambda _kind, text, *_: self.messages.append(text))
        self.store_sync.is_leader = is_leader

    async def observe(self, *instances: Instance, now: float = 1.0) -> None:
        for instance in instances:
            self.inventory.add(instance.key, now, explicit=True)
        seen = [
            Observation(key=instance.key, outcome=CheckOutcome.OK, instance=instance)
            for instance in instances
        ]
        self.inventory.observe(seen, now=now, utc=UTC)
        await self.tick(now)

    async def tick(self, now: float) -> None:
        """Do what the Topology actor does every second."""
        await self.store_sync.identify(self.inventory.topology(now))
        await self.store_sync.outside_changes.record(self.inventory.topology(now))

    def master_of(self, alias: str, now: float = 1.0) -> list[InstanceKey]:
        return [
            cluster.master_key for cluster in self.inventory.topology(now).clusters if cluster.alias == alias
        ]


def with_shop_alias(instance: Instance) -> Instance:
    return replace(instance, suggested_cluster_alias="shop")


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    opened = await Store.open(tmp_path / "orchestray.db")
    yield opened
    await opened.close()


async def test_the_first_cluster_keeps_a_contested_alias_after_a_restart_and_a_promotion(
    store: Store,
) -> None:
    node = StoreSyncNode(store)
    await node.observe(with_shop_alias(master(B)))
    await node.observe(
        with_shop_alias(master(A)), with_shop_alias(replica(A2, of=A)), with_shop_alias(replica(B2, of=B))
    )
    assert node.master_of("shop") == [B], "though the other has as many replicas, and a smaller name"
    (conflict,) = node.messages
    assert "assigned to b1:3306, so a1:3306 has no alias" in conflict
    assert "set-cluster-alias/a1:3306?alias=" in conflict
    assert [entry.message for entry in await store.audit.page() if entry.type == "alias"] == [conflict]
    await node.tick(2.0)
    assert len(node.messages) == 1, "it is reported once"

    restarted = StoreSyncNode(store, is_leader=False)
    await restarted.store_sync.synchronise()
    await restarted.observe(
        with_shop_alias(master(A)),
        with_shop_alias(replica(A2, of=A)),
        with_shop_alias(replica(B2, of=B)),
        with_shop_alias(master(B)),
    )
    assert restarted.master_of("shop") == [B]

    cluster = node.inventory.topology(2.0).cluster_of(B)
    assert cluster is not None
    node.store_sync.clusters.promoted(cluster.id, B, B2)
    assert node.master_of("shop", 3.0) == [B2]


async def test_a_conflict_that_ended_and_begins_again_is_reported_again(store: Store) -> None:
    node = StoreSyncNode(store)
    for count in (1, 2):
        await node.observe(with_shop_alias(master(A)), with_shop_alias(master(B)), now=count * 10.0)
        assert len(node.messages) == count
        node.inventory.forget([B], count * 10.0 + 1)
        await node.tick(count * 10.0 + 1)


async def test_a_follower_forgets_a_cluster_that_the_leader_forgot(store: Store) -> None:
    leader, follower = StoreSyncNode(store), StoreSyncNode(store, is_leader=False)
    await leader.observe(with_shop_alias(master(A)))
    await follower.store_sync.synchronise()
    cluster = leader.inventory.topology(1.0).clusters[0]
    assert follower.inventory.identity(cluster.id) is not None
    leader.inventory.forget([A], 2.0)
    await leader.store_sync.clusters.forget_empty(2.0, 0.0)
    await follower.store_sync.synchronise()
    assert follower.inventory.identity(cluster.id) is None
    assert [attribute.value for attribute in await store.attributes.named("cluster-alias")] == [""]
