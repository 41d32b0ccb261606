"""Fixtures for the API tests: a node, and a client on the same host."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest

from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import MemoryNode


@pytest.fixture(autouse=True)
def hostname_mismatches(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Stub the check that a registered name points to its server. Append a reason to make the check fail."""
    reasons = [""]

    async def why_not_same_server(*_arguments: object, **_named: object) -> str:
        return reasons[-1]

    monkeypatch.setattr("api.routes.registrations.why_not_same_server", why_not_same_server)
    return reasons


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[MemoryNode]:
    async with memory_node(tmp_path) as node:
        yield node


@pytest.fixture
async def http(node: MemoryNode) -> AsyncIterator[httpx.AsyncClient]:
    async with client_of(node) as client:
        yield client


@pytest.fixture
def clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("ORCHESTRATOR_")]:
        monkeypatch.delenv(name)
