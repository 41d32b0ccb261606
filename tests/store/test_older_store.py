"""A node whose store is replaced by an older copy."""

from __future__ import annotations

from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.mysql import GUARD_TABLE
from services.store.store import Store
from tests.support.backends.stores import empty_backend
from tests.support.mysql.servers import StandaloneServer
from tests.support.waiting import wait_until_async
from tests.unit.monitoring.stored_cluster import NEW, OLD, OTHER, master, observe, replica, store_instances


async def test_a_node_does_not_forget_servers_that_are_missing_from_an_older_store(
    mysql_server: StandaloneServer,
) -> None:
    """The second server of a backend pair may lag, so a missing row does not mean a server was forgotten."""
    backend = empty_backend(mysql_server)
    store = await Store.open(backend)
    try:
        messages: list[str] = []
        inventory = Inventory(InventoryPolicy())
        store_sync = StoreSync(store, inventory, lambda kind, text, *_: messages.append(f"{kind}: {text}"))
        observe(inventory, master(), replica(NEW))
        store_sync.is_leader = True
        await store_sync.identify(inventory.topology(1.0))
        (identity,) = await store.clusters.load()
        await store_instances(store, master(), replica(NEW))
        for _ in range(30):
            await store_instances(store, replica(OTHER))
        store_sync.is_leader = False
        await store_sync.synchronise()
        assert set(inventory.instances) == {OLD, NEW, OTHER}
        mysql_server.execute(
            *(f"DELETE FROM {backend.database}.{table}" for table in ("known_instances", "clusters")),
            f"UPDATE {backend.database}.{GUARD_TABLE} SET writes = 5",
        )
        await store_sync.synchronise()
        assert set(inventory.instances) == {OLD, NEW, OTHER}
        assert [message for message in messages if message.startswith("store: ")] != []

        store_sync.is_leader = True  # as the new leader, the node writes everything back
        await store_sync.identify(inventory.topology(1.0))
        assert [record.master_key for record in await store.clusters.load()] == [identity.master_key]
        store_sync.save(inventory.instances.values())
        await wait_until_async(lambda: _stores_exactly(store, {OLD, NEW, OTHER}), 10)
        await store_sync._writer.queue.close()

        store_sync.is_leader = False  # servers that are removed from now on are forgotten as usual
        await store_sync.synchronise()
        await store.instances.forget([OTHER])
        await store_sync.synchronise()
        assert set(inventory.instances) == {OLD, NEW}
    finally:
        await store.close()


async def _stores_exactly(store: Store, keys: set[InstanceKey]) -> bool:
    return {server.key for server in await store.instances.load_all()} == keys
