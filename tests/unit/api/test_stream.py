"""The web UI's event stream sends the full state and then changes, also to slow or reconnecting readers."""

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
from services.host.timeouts import wait_for
from services.recovery.failover.outlooks import OutlookCache
from services.views.overview import OverviewCache
from tests.support.hosts.promises import check_speed
from tests.unit.api.memory_node import R1, MemoryNode, fleet
from tests.unit.api.stored_recoveries import store_recovery

Events = list[tuple[str, Any]]


def parse_events(chunk: bytes) -> Events:
    found = []
    for block in chunk.decode().strip().split("\n\n"):
        fields = dict(line.split(": ", 1) for line in block.split("\n"))
        if "event" in fields:
            found.append((fields["event"], json.loads(fields["data"])))
    return found


async def next_event(stream: AsyncIterator[bytes], kind: str) -> Any:
    """Return the data of the next event of this kind."""
    async for chunk in stream:
        for name, data in parse_events(chunk):
            if name == kind:
                return data
    raise AssertionError(f"no {kind}")


@pytest.fixture
def broadcast(node: MemoryNode) -> Broadcast:
    return Broadcast(node, OverviewCache(OutlookCache()))


async def test_the_first_events_contain_the_full_state(node: MemoryNode, broadcast: Broadcast) -> None:
    cluster = node.topology.clusters[0]
    async with aclosing(broadcast.read(cluster, "")) as stream:
        assert (await anext(stream)).startswith(b"retry: ")
        events = dict(parse_events(await anext(stream)))
    assert events["clusters"]["IsComplete"]
    assert {row["ClusterAlias"] for row in events["clusters"]["Clusters"]} == {
        cluster.alias for cluster in node.topology.clusters
    }
    assert [server["Name"] for server in events["servers"]["Servers"]] == [
        "orders-1",
        "orders-2",
        "orders-3:3307",
    ]
    assert events["standing"]["ActingNode"] == "node-1"


async def test_later_events_contain_only_changes(node: MemoryNode, broadcast: Broadcast) -> None:
    async with aclosing(broadcast.read(node.topology.clusters[0], "")) as stream:
        await next_event(stream, "standing")
        lagging = [
            replace(server, replication_lag_seconds=90) if server.key == R1 else server for server in fleet()
        ]
        node.set_instances(lagging)
        changed = await next_event(stream, "servers")
        assert ([server["Name"] for server in changed["Servers"]], changed["IsComplete"]) == (
            ["orders-2"],
            False,
        )
        node.set_instances(lagging[:3])
        gone = await next_event(stream, "clusters")
        assert gone["Gone"] == ["users.example.com:3306"]


async def test_a_recovery_that_begins_and_ends_between_two_updates_is_sent(
    node: MemoryNode, broadcast: Broadcast
) -> None:
    await store_recovery(node, "1:earlier")
    async with aclosing(broadcast.read(None, "")) as stream:
        await next_event(stream, "standing")
        async with broadcast._lock:
            await store_recovery(node, "2:brief")
        sent = await wait_for(next_event(stream, "recovery"), 20)
    assert (sent["UID"], sent["Timeline"]["State"]) == ("2:brief", "done")


async def test_a_slow_reader_gets_the_newest_state_once(node: MemoryNode, broadcast: Broadcast) -> None:
    async with aclosing(broadcast.read(node.topology.clusters[0], "")) as stream:
        await next_event(stream, "standing")
        for lag in range(20, 50):
            node.set_instances(
                [
                    replace(server, replication_lag_seconds=lag) if server.key == R1 else server
                    for server in fleet()
                ]
            )
            node.events.append("analysis", "x" * 100, at="2026-11-22T20:46:24Z")
            await broadcast._update()
        events = parse_events(await anext(stream))
    servers = [data for kind, data in events if kind == "servers"]
    assert [server["LagSeconds"] for update in servers for server in update["Servers"]] == [49]
    assert sum(kind == "event" for kind, _ in events) == 30


async def test_a_reconnecting_reader_gets_the_missed_events_or_a_reset(
    node: MemoryNode, broadcast: Broadcast
) -> None:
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
            events = parse_events(await anext(stream))
        if expected == "reset":
            assert events[0][0] == "reset"
        else:
            assert [data["Message"] for kind, data in events if kind == "event"] == expected


async def test_the_broadcast_task_ends_when_the_last_reader_leaves(
    node: MemoryNode, broadcast: Broadcast
) -> None:
    async with aclosing(broadcast.read(None, "")) as stream:
        await next_event(stream, "standing")
        task = broadcast._task
    assert task is not None
    await task


class HangingStore:
    """Stands in for a store whose database never responds."""

    def __getattr__(self, _name: str) -> HangingStore:
        return self

    async def __call__(self, *_arguments: object, **_named: object) -> None:
        await asyncio.sleep(60)


async def test_a_hanging_store_does_not_block_the_stream(node: MemoryNode, broadcast: Broadcast) -> None:
    node.store = HangingStore()  # type: ignore[assignment]
    began = time.monotonic()
    async with aclosing(broadcast.read(node.topology.clusters[0], "")) as stream:
        assert (await next_event(stream, "clusters"))["IsComplete"]
        node.set_instances(
            [
                replace(server, replication_lag_seconds=90) if server.key == R1 else server
                for server in fleet()
            ]
        )
        assert [server["Name"] for server in (await next_event(stream, "servers"))["Servers"]] == ["orders-2"]
    check_speed(time.monotonic() - began, 5)
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()
