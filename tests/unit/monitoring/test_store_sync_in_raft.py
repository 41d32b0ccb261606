"""In raft: which servers are known is agreed on, what is observed of them each node writes for itself."""

from __future__ import annotations

import time
from pathlib import Path

from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.store import Store
from tests.support.mysql.servers import wait_until_async
from tests.unit.leadership.replicated_store.members import alone
from tests.unit.monitoring.test_store_sync import NEW, OLD, OTHER, master, replica, see


async def _node(store: Store, *, acts: bool) -> tuple[Inventory, StoreSync]:
    inventory = Inventory(InventoryPolicy())
    store_sync = StoreSync(store, inventory, lambda *_: None, in_raft=True)
    await store_sync.load()
    store_sync.acts = acts
    return inventory, store_sync


async def _known(store: Store) -> dict[InstanceKey, bool]:
    """Each known server, and whether anything was observed of it."""
    return {known.key: bool(known.facts) for known in await store.instances.load_all()}


async def test_what_the_acting_node_finds_is_known_to_all_and_what_it_forgets_to_none(tmp_path: Path) -> None:
    async with alone(tmp_path) as member:
        inventory, acting = await _node(member.store, acts=True)
        theirs, following = await _node(member.local, acts=False)
        see(inventory, master(), replica(NEW))
        acting.save(inventory.instances.values())
        assert await _known(member.local) == {}
        await acting.identify(inventory.topology(1.0))
        assert await _known(member.local) == {OLD: False, NEW: False}
        assert [record.master_key for record in await member.local.clusters.load()] == [OLD]

        assert await following.synchronise() is True
        assert set(theirs.instances) == {OLD, NEW}
        see(theirs, master(), replica(NEW), replica(OTHER), now=2.0)
        assert (acting.unreplicated_servers, following.unreplicated_servers) == (frozenset(), {OTHER})
        following.save(theirs.instances.values())  # of OTHER, too, which nobody has agreed on
        await wait_until_async(lambda: _all_observed(member.local, {OLD, NEW}), 10)
        assert set(await _known(member.local)) == {OLD, NEW}

        inventory.forget([NEW], time.monotonic())
        await acting.forget([NEW])
        following.save([theirs.instances[NEW]])  # it has not heard yet
        assert await following.synchronise() is True
        assert set(theirs.instances) == {OLD, OTHER}
        await following.identify(theirs.topology(2.0))
        await following._writer.queue.close()
        await acting._writer.queue.close()
        assert await _known(member.local) == {OLD: True}


async def test_the_next_acting_node_proposes_servers_that_only_it_has_discovered(tmp_path: Path) -> None:
    async with alone(tmp_path) as member:
        inventory, store_sync = await _node(member.store, acts=False)
        see(inventory, master(), replica(OTHER))
        await store_sync.identify(inventory.topology(1.0))
        assert await _known(member.local) == {}
        store_sync.acts = True
        await store_sync.identify(inventory.topology(1.0))
        assert set(await _known(member.local)) == {OLD, OTHER}
        await store_sync._writer.queue.close()


async def _all_observed(store: Store, keys: set[InstanceKey]) -> bool:
    known = await _known(store)
    return all(known.get(key) for key in keys)
