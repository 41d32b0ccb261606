"""The page's events: complete at first, then what changes, also for readers that are slow or were away."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import pytest

from api.stream import Broadcast
from services.recovery.failover.outlooks import OutlookCache
from services.views.overview import OverviewCache
from tests.unit.api.memory_node import R1, MemoryNode, fleet

Events = list[tuple[str, Any]]


def parsed(chunk: bytes) -> Events:
    found = []
    for block in chunk.decode().strip().split("\n\n"):
        fields = dict(line.split(": ", 1) for line in block.split("\n"))
        if "event" in fields:
            found.append((fields["event"], json.loads(fields["data"])))
    return found


async def until(stream: AsyncIterator[bytes], kind: str) -> Any:
    """The data of the next event of this kind."""
    async for chunk in stream:
        for name, data in parsed(chunk):
            if name == kind:
                return data
    raise AssertionError(f"no {kind}")


@pytest.fixture
def broadcast(node: MemoryNode) -> Broadcast:
    return Broadcast(node, OverviewCache(OutlookCache()))


async def test_the_first_events_are_complete(node: MemoryNode, broadcast: Broadcast) -> None:
    cluster = node.topology.clusters[0]
    async with aclosing(broadcast.read(cluster, "")) as stream:
        assert (await anext(stream)).startswith(b"retry: ")
        events = dict(parsed(await anext(stream)))
    assert events["clusters"]["IsComplete"]
    assert {one["ClusterAlias"] for one in events["clusters"]["Clusters"]} == {
        cluster.alias for cluster in node.topology.clusters
    }
    assert [one["Name"] for one in events["servers"]["Servers"]] == ["orders-1", "orders-2", "orders-3:3307"]
    assert events["standing"]["ActingNode"] == "node-1"


async def test_only_what_changed_follows(node: MemoryNode, broadcast: Broadcast) -> None:
    async with aclosing(broadcast.read(node.topology.clusters[0], "")) as stream:
        await until(stream, "standing")
        late = [replace(one, replication_lag_seconds=90) if one.key == R1 else one for one in fleet()]
        node.show(late)
        changed = await until(stream, "servers")
        assert ([one["Name"] for one in changed["Servers"]], changed["IsComplete"]) == (["orders-2"], False)
        node.show(late[:3])
        gone = await until(stream, "clusters")
        assert gone["Gone"] == ["users.example.com:3306"]


async def test_a_slow_reader_gets_the_newest_state_once(node: MemoryNode, broadcast: Broadcast) -> None:
    async with aclosing(broadcast.read(node.topology.clusters[0], "")) as stream:
        await until(stream, "standing")
        for lag in range(20, 50):
            node.show(
                [replace(one, replication_lag_seconds=lag) if one.key == R1 else one for one in fleet()]
            )
            node.events.append("analysis", "x" * 100, at="2026-11-22T20:46:24Z")
            await broadcast._update()
        events = parsed(await anext(stream))
    servers = [data for kind, data in events if kind == "servers"]
    assert [one["LagSeconds"] for each in servers for one in each["Servers"]] == [49]
    assert sum(kind == "event" for kind, _ in events) == 30


async def test_what_was_missed_is_repeated_or_reset(node: MemoryNode, broadcast: Broadcast) -> None:
    for number in range(1100):
        node.events.append("analysis", str(number), at="2026-11-22T20:46:24Z")
    for last_id, expected in (
        ("1098", ["1098", "1099"]),
        ("3", "reset"),
        ("9" * 17, "reset"),
        ("x", "reset"),
    ):
        async with aclosing(broadcast.read(None, last_id)) as stream:
            await anext(stream)
            events = parsed(await anext(stream))
        if expected == "reset":
            assert events[0][0] == "reset"
        else:
            assert [data["Message"] for kind, data in events if kind == "event"] == expected


async def test_it_rests_without_readers(node: MemoryNode, broadcast: Broadcast) -> None:
    async with aclosing(broadcast.read(None, "")) as stream:
        await until(stream, "standing")
        task = broadcast._task
    assert task is not None
    await task


class Hanging:
    """A store whose database does not answer."""

    def __getattr__(self, _name: str) -> Hanging:
        return self

    async def __call__(self, *_arguments: object, **_named: object) -> None:
        await asyncio.sleep(60)


async def test_a_store_that_hangs_holds_nothing_up(node: MemoryNode, broadcast: Broadcast) -> None:
    node.store = Hanging()  # type: ignore[assignment]
    began = time.monotonic()
    async with aclosing(broadcast.read(node.topology.clusters[0], "")) as stream:
        assert (await until(stream, "clusters"))["IsComplete"]
        node.show([replace(one, replication_lag_seconds=90) if one.key == R1 else one for one in fleet()])
        assert [one["Name"] for one in (await until(stream, "servers"))["Servers"]] == ["orders-2"]
    assert time.monotonic() - began < 5
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()
