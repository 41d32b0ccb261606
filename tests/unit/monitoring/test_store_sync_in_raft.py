"""With raft, the set of known servers is replicated, but each node stores its own poll results."""

from __future__ import annotations

import time
from pathlib import Path

from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.store import Store
from tests.support.waiting import wait_until_async
from tests.unit.leadership.replicated_store.members import single_member
from tests.unit.monitoring.stored_cluster import NEW, OLD, OTHER, master, observe, replica


async def _node(store: Store, *, is_leader: bool) -> tuple[Inventory, StoreSync]:
    inventory = Inventory(InventoryPolicy())
    store_sync = StoreSync(store, inventory, lambda *_: None, in_raft=True)
    await store_sync.load()
    store_sync.is_leader = is_leader
    return inventory, store_sync


async def _stored_servers(store: Store) -> dict[InstanceKey, bool]:
    """Map each stored server to whether a poll result is stored for it."""
    return {known.key: bool(known.facts) for known in await store.instances.load_all()}


async def test_followers_add_and_forget_servers_as_the_leader_does(tmp_path: Path) -> None:
    async with single_member(tmp_path) as member:
        inventory, leader_sync = await _node(member.store, is_leader=True)
        follower_inventory, follower_sync = await _node(member.local, is_leader=False)
        observe(inventory, master(), replica(NEW))
        leader_sync.save(inventory.instances.values())
        assert await _stored_servers(member.local) == {}
        await leader_sync.identify(inventory.topology(1.0))
        assert await _stored_servers(member.local) == {OLD: False, NEW: False}
        assert [record.master_key for record in await member.local.clusters.load()] == [OLD]

        assert await follower_sync.synchronise() is True
        assert set(follower_inventory.instances) == {OLD, NEW}
        observe(follower_inventory, master(), replica(NEW), replica(OTHER), now=2.0)
        assert (leader_sync.unreplicated_servers, follower_sync.unreplicated_servers) == (
            frozenset(),
            {OTHER},
        )
        follower_sync.save(
            follower_inventory.instances.values()
        )  # includes OTHER, which is not in the raft log
        await wait_until_async(lambda: _all_observed(member.local, {OLD, NEW}), 10)
        assert set(await _stored_servers(member.local)) == {OLD, NEW}

        inventory.forget([NEW], time.monotonic())
        await leader_sync.forget([NEW])
        follower_sync.save(
            [follower_inventory.instances[NEW]]
        )  # the follower does not know of the removal yet
        assert await follower_sync.synchronise() is True
        assert set(follower_inventory.instances) == {OLD, OTHER}
        await follower_sync.identify(follower_inventory.topology(2.0))
        await follower_sync._writer.queue.close()
        await leader_sync._writer.queue.close()
        assert await _stored_servers(member.local) == {OLD: True}


async def test_a_new_leader_proposes_servers_that_only_it_has_discovered(tmp_path: Path) -> None:
    async with single_member(tmp_path) as member:
        inventory, store_sync = await _node(member.store, is_leader=False)
        observe(inventory, master(), replica(OTHER))
        await store_sync.identify(inventory.topology(1.0))
        assert await _stored_servers(member.local) == {}
        store_sync.is_leader = True
        await store_sync.identify(inventory.topology(1.0))
        assert set(await _stored_servers(member.local)) == {OLD, OTHER}
        await store_sync._writer.queue.close()


async def _all_observed(store: Store, keys: set[InstanceKey]) -> bool:
    known = await _stored_servers(store)
    return all(known.get(key) for key in keys)
