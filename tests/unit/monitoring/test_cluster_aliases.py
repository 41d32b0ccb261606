"""Aliases that several clusters suggest, on a real store: kept through restarts, and reported once."""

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
from tests.unit.monitoring.test_store_sync import UTC, master, replica

A, A2, B, B2 = (InstanceKey(name, 3306) for name in ("a1", "a2", "b1", "b2"))


class Node:
    def __init__(self, store: Store, *, acts: bool = True) -> None:
        self.said: list[str] = []
        asked = ClassificationPolicy(queried=frozenset({"suggested_cluster_alias"}))
        self.inventory = Inventory(InventoryPolicy(classification=asked))
        self.store_sync = StoreSync(store, self.inventory, lambda _kind, text, *_: self.said.append(text))
        self.store_sync.acts = acts

    async def see(self, *instances: Instance, now: float = 1.0) -> None:
        for instance in instances:
            self.inventory.add(instance.key, now, explicit=True)
        seen = [Observation(key=one.key, outcome=CheckOutcome.OK, instance=one) for one in instances]
        self.inventory.observe(seen, now=now, utc=UTC)
        await self.tick(now)

    async def tick(self, now: float) -> None:
        """As the topology actor does each second."""
        await self.store_sync.identify(self.inventory.topology(now))
        await self.store_sync.clusters.record_external_changes(self.inventory.topology(now))

    def master_of(self, alias: str, now: float = 1.0) -> list[InstanceKey]:
        return [one.master_key for one in self.inventory.topology(now).clusters if one.alias == alias]


def shop(instance: Instance) -> Instance:
    return replace(instance, suggested_cluster_alias="shop")


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    opened = await Store.open(tmp_path / "orchestray.db")
    yield opened
    await opened.close()


async def test_the_first_cluster_keeps_it_after_a_restart_and_a_promotion(store: Store) -> None:
    node = Node(store)
    await node.see(shop(master(B)))
    await node.see(shop(master(A)), shop(replica(A2, of=A)), shop(replica(B2, of=B)))
    assert node.master_of("shop") == [B], "though the other has as many replicas, and a smaller name"
    (conflict,) = node.said
    assert "assigned to b1:3306, so a1:3306 has no alias" in conflict
    assert "set-cluster-alias/a1:3306?alias=" in conflict
    assert [entry.message for entry in await store.audit.page() if entry.type == "alias"] == [conflict]
    await node.tick(2.0)
    assert len(node.said) == 1, "it is reported once"

    restarted = Node(store, acts=False)
    await restarted.store_sync.synchronise()
    await restarted.see(shop(master(A)), shop(replica(A2, of=A)), shop(replica(B2, of=B)), shop(master(B)))
    assert restarted.master_of("shop") == [B]

    cluster = node.inventory.topology(2.0).cluster_of(B)
    assert cluster is not None
    node.store_sync.clusters.promoted(cluster.id, B, B2)
    assert node.master_of("shop", 3.0) == [B2]


async def test_a_conflict_that_ended_and_begins_again_is_reported_again(store: Store) -> None:
    node = Node(store)
    for count in (1, 2):
        await node.see(shop(master(A)), shop(master(B)), now=count * 10.0)
        assert len(node.said) == count
        node.inventory.forget([B], count * 10.0 + 1)
        await node.tick(count * 10.0 + 1)


async def test_a_node_that_does_not_act_forgets_the_clusters_that_the_other_forgot(store: Store) -> None:
    acting, other = Node(store), Node(store, acts=False)
    await acting.see(shop(master(A)))
    await other.store_sync.synchronise()
    cluster = acting.inventory.topology(1.0).clusters[0]
    assert other.inventory.identity(cluster.id) is not None
    acting.inventory.forget([A], 2.0)
    await acting.store_sync.clusters.forget_empty(2.0, 0.0)
    await other.store_sync.synchronise()
    assert other.inventory.identity(cluster.id) is None
    assert [one.value for one in await store.attributes.named("cluster-alias")] == [""]
