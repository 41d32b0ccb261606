"""A node writes heartbeats and tracks which other nodes are alive, on a store that may fail."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from services.leadership.election.node_heartbeat import GONE_SECONDS, NodeHeartbeat
from services.store.nodes import NodeRow
from services.store.store import Store
from tests.support.clock import FakeClock

ME = NodeRow(node_id="me", host="m", token="t1", uri="http://m", version="1", backend="b")
OTHER = replace(ME, node_id="it", host="i", token="t2", uri="http://i")


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


async def test_nodes_see_each_other_and_a_long_inactive_node_is_removed(
    tmp_path: Path, clock: FakeClock
) -> None:
    store = await Store.open(tmp_path / "x.db")
    try:
        me, other = (NodeHeartbeat(store.nodes, row, clock=clock) for row in (ME, OTHER))
        for _ in range(3):
            await me.report(removes_gone=False)
            await other.report(removes_gone=False)
            clock.now += 1
        assert [row.node_id for row in me.others()] == ["it"]
        assert [row.uri for row in other.others()] == ["http://m"]
        assert len(await store.nodes.secret()) == 64
        for _ in range(5):
            await me.report(removes_gone=True)
            clock.now += 1
        assert me.others() == ()
        assert me.row_of("it") is not None, "its address is still known"

        clock.now += GONE_SECONDS
        await me.report(removes_gone=False)
        assert me.row_of("it") is not None
        await me.report(removes_gone=True)
        await me.report(removes_gone=True)
        assert me.row_of("it") is None
    finally:
        await store.close()


async def test_a_store_failure_is_reported_and_no_other_node_counts_as_alive(
    tmp_path: Path, clock: FakeClock
) -> None:
    store = await Store.open(tmp_path / "x.db")
    me, other = (NodeHeartbeat(store.nodes, row, clock=clock) for row in (ME, OTHER))
    for _ in range(2):
        await me.report(removes_gone=False)
        await other.report(removes_gone=False)
    await me.report(removes_gone=False)
    assert len(me.others()) == 1
    await store.close()
    (tmp_path / "x.db").unlink()
    for name in ("x.db-wal", "x.db-shm"):
        (tmp_path / name).unlink(missing_ok=True)
    clock.now += 10
    await me.report(removes_gone=True)
    assert me.last_error.startswith("this node is not registered: the store ")
    assert me.others() == ()
