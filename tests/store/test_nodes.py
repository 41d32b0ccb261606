"""The nodes that are registered in a store, and their shared secret."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from sqlalchemy import insert

from services.store.backend import Backend
from services.store.nodes import NodeRow
from services.store.schema import NODES
from services.store.store import Store

A = NodeRow(
    node_id="a:/x:1",
    host="a",
    token="ab" * 32,
    uri="http://a:3000",
    version="0.1.0",
    backend="db:3306",
)
B = replace(A, node_id="b:/x:1", host="b", uri="http://b:3000")


async def test_a_report_increments_only_the_reporting_nodes_counter(store: Store) -> None:
    assert await store.nodes.report(A) == (replace(A, counter=1),)
    assert await store.nodes.report(B) == (replace(A, counter=1), replace(B, counter=1))
    again = replace(A, token="cd" * 32, uri="http://a:3001")
    assert await store.nodes.report(again) == (replace(again, counter=2), replace(B, counter=1))


async def test_a_forgotten_node_is_registered_again_by_its_next_report(store: Store) -> None:
    for row in (A, B):
        await store.nodes.report(row)
    await store.nodes.forget([A.node_id, "never there"])
    assert await store.nodes.report(B) == (replace(B, counter=2),)
    assert (await store.nodes.report(A))[0] == replace(A, counter=1)


async def test_a_report_waits_for_no_other_write(store: Store, backend: Backend) -> None:
    """This does not apply to a SQLite file, which allows only one writer."""
    other = await Store.open(backend)
    began, end = asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()

    def hang(connection: object) -> None:
        loop.call_soon_threadsafe(began.set)
        asyncio.run_coroutine_threadsafe(end.wait(), loop).result(60)

    if store.database.path.endswith(".db"):
        return await other.close()
    hanging = asyncio.create_task(other.database.write(hang, limit_seconds=60))
    try:
        await began.wait()
        await asyncio.wait_for(store.nodes.report(A), 30)
    finally:
        end.set()
        await hanging
        await other.close()
    return None


async def test_a_report_returns_the_counters_of_all_nodes(store: Store) -> None:
    await store.database.write(
        lambda c: c.execute(
            insert(NODES).values(
                node_id="c", host="c", token="", uri="", version="", backend="", counter=2**62
            )
        )
    )
    rows = await store.nodes.report(A)
    assert {row.node_id: row.counter for row in rows} == {A.node_id: 1, "c": 2**62}


async def test_the_secret_is_created_only_once(store: Store, backend: Backend) -> None:
    assert await store.nodes.secret() == ""
    other = await Store.open(backend)
    try:
        await asyncio.gather(*(node_store.nodes.make_secret() for node_store in (store, other, store, other)))
        secret = await store.nodes.secret()
        assert len(secret) == 64
        await other.nodes.make_secret()
        assert await other.nodes.secret() == secret
    finally:
        await other.close()
