"""Tests the node's event log and its route."""

from __future__ import annotations

import asyncio
import time

import httpx
import pytest

from services.node.events import EventLog
from tests.unit.api.memory_node import M, MemoryNode

AT = "2026-11-22T20:46:24Z"


async def test_events_are_listed(node: MemoryNode, http: httpx.AsyncClient) -> None:
    node.events.append("leader", "elected", at=AT)
    node.events.append("recovery", "began", at=AT, instance=M, cluster=str(M))
    found = (await http.get("/api/events")).json()
    assert [event["Seq"] for event in found] == [1, 2]
    assert found[1] == {
        "Seq": 2,
        "At": AT,
        "Kind": "recovery",
        "Instance": {"Hostname": M.hostname, "Port": 3306},
        "Cluster": str(M),
        "Message": "began",
        "Recovery": "",
    }
    assert (await http.get("/api/events?since=1")).json() == found[1:]
    assert (await http.get("/api/events?since=2")).json() == []
    # a client from before a restart gets all kept events
    assert (await http.get("/api/events?since=99")).json() == found


async def test_events_can_be_waited_for(node: MemoryNode, http: httpx.AsyncClient) -> None:
    began = time.monotonic()
    waiting = asyncio.create_task(http.get("/api/events?since=0&wait=20"))
    await asyncio.sleep(0.05)
    assert not waiting.done()
    node.events.append("leader", "elected", at=AT)
    assert [event["Message"] for event in (await waiting).json()] == ["elected"]
    assert (await http.get("/api/events?since=1&wait=0.1")).json() == []
    assert time.monotonic() - began < 15


async def test_wait_time_and_number_of_waiting_requests_are_limited(
    node: MemoryNode, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("api.routes.events.WAIT_MAX_SECONDS", 0.05)
    assert (await http.get("/api/events?wait=1e9")).json() == []
    monkeypatch.setattr("api.routes.events.WAIT_MAX_SECONDS", 30.0)
    monkeypatch.setattr("api.routes.events.WAITING_MAX", 1)
    requests = [asyncio.create_task(http.get("/api/events?wait=30")) for _ in range(2)]
    # Only one request may wait, so the other returns at once.
    (returned,), (waiting,) = await asyncio.wait(requests, timeout=20, return_when=asyncio.FIRST_COMPLETED)
    assert returned.result().json() == []
    node.events.append("leader", "elected", at=AT)
    assert len((await waiting).json()) == 1


@pytest.mark.parametrize("query", ["since=x", "since=-1", "wait=x", "wait=-1", "wait=nan", "since=1.5"])
async def test_invalid_event_query_parameters_are_errors(http: httpx.AsyncClient, query: str) -> None:
    reply = await http.get(f"/api/events?{query}")
    assert reply.status_code == 500
    assert query.partition("=")[0] in reply.json()["Message"]


async def test_the_event_log_keeps_only_the_newest_events() -> None:
    log = EventLog(kept=3)
    for number in range(5):
        log.append("kind", str(number), at=AT)
    assert [event.seq for event in log.since(0)] == [3, 4, 5]


async def test_all_waiting_readers_are_woken() -> None:
    log = EventLog()
    readers = [asyncio.create_task(log.wait(0, 20)) for _ in range(3)]
    await asyncio.sleep(0)
    log.append("kind", "first", at=AT)
    log.append("kind", "second", at=AT)
    assert [len(await reader) for reader in readers] == [2, 2, 2]
