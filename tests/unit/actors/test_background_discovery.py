"""Discovery in the background: bounded, each server once, and failures are reported."""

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


class Checks:
    """Each check waits until ``go``; `B` does not answer."""

    def __init__(self) -> None:
        self.go = asyncio.Event()
        self.begun: list[InstanceKey] = []
        self.failed: list[tuple[InstanceKey, str]] = []
        self.tasks: list[asyncio.Task[None]] = []
        self.discovery = BackgroundDiscovery(self.check, self.report_failure, self.spawn)

    async def check(self, key: InstanceKey) -> None:
        self.begun.append(key)
        await self.go.wait()
        if key == B:
            raise RefusedError("b:3306: connection refused")

    def report_failure(self, key: InstanceKey, reason: str) -> None:
        self.failed.append((key, reason))

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self.tasks.append(asyncio.ensure_future(work))

    async def end(self) -> None:
        self.go.set()
        await asyncio.wait_for(asyncio.gather(*self.tasks), 5)


async def test_each_is_checked_once_and_failures_are_reported() -> None:
    checks = Checks()
    for key in (A, B, A, B):
        checks.discovery.add(key)
    await checks.end()
    assert checks.begun == [A, B]
    assert checks.failed == [(B, "b:3306: connection refused")]
    checks.discovery.add(A)  # it is not remembered
    await checks.end()
    assert checks.begun == [A, B, A]


async def test_so_many_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_discovery, "AT_ONCE", 2)
    checks = Checks()
    for key in (A, B, C):
        checks.discovery.add(key)
    for _ in range(10):
        await asyncio.sleep(0)
    assert checks.begun == [A, B]
    await checks.end()
    assert checks.begun == [A, B, C]


async def test_too_many_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_discovery, "WAITING_MAX", 2)
    checks = Checks()
    for key in (A, B, A):
        checks.discovery.add(key)
    with pytest.raises(UnavailableError, match="2 servers are already queued"):
        checks.discovery.add(C)
    await checks.end()
    assert C not in checks.begun
