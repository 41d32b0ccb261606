"""A node whose store is replaced by an older copy."""

from __future__ import annotations

from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.mysql import GUARD_TABLE
from services.store.store import Store
from tests.support.backends.stores import empty_backend
from tests.support.mysql.servers import StandaloneServer, wait_until_async
from tests.unit.monitoring.test_store_sync import NEW, OLD, OTHER, keep, master, replica, see


async def test_an_older_store_makes_no_node_forget(mysql_server: StandaloneServer) -> None:
    """The second server of a pair, which has not got all: what it lacks was not forgotten by anybody."""
    backend = empty_backend(mysql_server)
    store = await Store.open(backend)
    try:
        said: list[str] = []
        inventory = Inventory(InventoryPolicy())
        store_sync = StoreSync(store, inventory, lambda kind, text, *_: said.append(f"{kind}: {text}"))
        see(inventory, master(), replica(NEW))
        store_sync.acts = True
        await store_sync.identify(inventory.topology(1.0))
        (identity,) = await store.clusters.load()
        await keep(store, master(), replica(NEW))
        for _ in range(30):
            await keep(store, replica(OTHER))
        store_sync.acts = False
        await store_sync.synchronise()
        assert set(inventory.instances) == {OLD, NEW, OTHER}
        mysql_server.execute(
            *(f"DELETE FROM {backend.database}.{table}" for table in ("known_instances", "clusters")),
            f"UPDATE {backend.database}.{GUARD_TABLE} SET writes = 5",
        )
        await store_sync.synchronise()
        assert set(inventory.instances) == {OLD, NEW, OTHER}
        assert [one for one in said if one.startswith("store: ")] != []

        store_sync.acts = True  # this one comes to act: all of it is written there
        await store_sync.identify(inventory.topology(1.0))
        assert [record.master_key for record in await store.clusters.load()] == [identity.master_key]
        store_sync.save(inventory.instances.values())
        await wait_until_async(lambda: _known(store, {OLD, NEW, OTHER}), 10)
        await store_sync._writer.queue.close()

        store_sync.acts = False  # and what is forgotten from now on is forgotten
        await store_sync.synchronise()
        await store.instances.forget([OTHER])
        await store_sync.synchronise()
        assert set(inventory.instances) == {OLD, NEW}
    finally:
        await store.close()


async def _known(store: Store, keys: set[InstanceKey]) -> bool:
    return {one.key for one in await store.instances.load_all()} == keys
