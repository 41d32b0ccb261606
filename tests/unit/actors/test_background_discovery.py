"""Background discovery is bounded, checks each server once, and reports failures."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

import pytest

from actors.topology import background_discovery
from actors.topology.background_discovery import BackgroundDiscovery
from services.model.keys import InstanceKey
from services.model.request_errors import RefusedError, UnavailableError

A, B, C = (InstanceKey(name, 3306) for name in "abc")


class FakeChecks:
    """Blocks each check until ``release`` is set. Server `B` is unreachable."""

    def __init__(self) -> None:
        self.release = asyncio.Event()
        self.started: list[InstanceKey] = []
        self.failed: list[tuple[InstanceKey, str]] = []
        self.tasks: list[asyncio.Task[None]] = []
        self.discovery = BackgroundDiscovery(self.check, self.report_failure, self.spawn)

    async def check(self, key: InstanceKey) -> None:
        self.started.append(key)
        await self.release.wait()
        if key == B:
            raise RefusedError("b:3306: connection refused")

    def report_failure(self, key: InstanceKey, reason: str) -> None:
        self.failed.append((key, reason))

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self.tasks.append(asyncio.ensure_future(work))

    async def finish(self) -> None:
        self.release.set()
        await asyncio.wait_for(asyncio.gather(*self.tasks), 20)


async def test_each_queued_server_is_checked_once_and_failures_are_reported() -> None:
    checks = FakeChecks()
    for key in (A, B, A, B):
        checks.discovery.add(key)
    await checks.finish()
    assert checks.started == [A, B]
    assert checks.failed == [(B, "b:3306: connection refused")]
    checks.discovery.add(A)  # a server that has been checked can be queued again
    await checks.finish()
    assert checks.started == [A, B, A]


async def test_the_number_of_concurrent_checks_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_discovery, "AT_ONCE", 2)
    checks = FakeChecks()
    for key in (A, B, C):
        checks.discovery.add(key)
    for _ in range(10):
        await asyncio.sleep(0)
    assert checks.started == [A, B]
    await checks.finish()
    assert checks.started == [A, B, C]


async def test_a_server_is_refused_if_the_queue_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_discovery, "WAITING_MAX", 2)
    checks = FakeChecks()
    for key in (A, B, A):
        checks.discovery.add(key)
    with pytest.raises(UnavailableError, match="2 servers are already queued"):
        checks.discovery.add(C)
    await checks.finish()
    assert C not in checks.started
