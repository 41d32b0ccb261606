"""Storing the last known state of instances."""

from __future__ import annotations

from services.store.backend import Backend
from services.store.instances import KnownInstance
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0


async def test_instances_are_stored_with_their_newest_state(backend: Backend) -> None:
    store = await Store.open(backend)
    await store.instances.upsert_many([KnownInstance(MASTER, "1"), KnownInstance(REPLICA, "1")])
    newest = KnownInstance(MASTER, '{"é": "☃"}', "c1", T0)
    await store.instances.upsert_many([newest, KnownInstance(OTHER, "1")])
    await store.close()
    store = await Store.open(backend)
    assert await store.instances.load_all() == (
        KnownInstance(OTHER, "1"),
        newest,
        KnownInstance(REPLICA, "1"),
    )
    await store.instances.forget([MASTER, OTHER])
    assert await store.instances.load_all() == (KnownInstance(REPLICA, "1"),)
    await store.instances.forget([MASTER])
    await store.instances.forget([])
    await store.instances.upsert_many([])
    await store.close()
