"""Helpers that call the application in-process, with a `MemoryNode` behind it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
from fastapi import FastAPI

from api.app import create_app
from services.host.socket_owner import PEER_USER
from services.model.addresses import is_loopback
from services.store.store import Store
from tests.unit.api.memory_node import MemoryNode, fleet, settings

_EMPTY_STORE: list[bytes] = []
"""Caches the bytes of an empty store, because opening a copy is ten times faster than creating one."""


async def _new_store(file: Path) -> Store:
    if not _EMPTY_STORE:
        await (await Store.open(file)).close()
        _EMPTY_STORE.append(await asyncio.to_thread(file.read_bytes))
    await asyncio.to_thread(file.write_bytes, _EMPTY_STORE[0])
    return await Store.open(file)


@asynccontextmanager
async def memory_node(directory: Path, **keys: object) -> AsyncIterator[MemoryNode]:
    """Yield a node that knows the servers of `fleet`, with these settings and a store in ``directory``."""
    store = await _new_store(directory / "store.sqlite3")
    node = MemoryNode(store, settings=settings(**keys))
    node.set_instances(fleet())
    try:
        yield node
    finally:
        await store.close()


def client_of(
    served: MemoryNode | FastAPI,
    *,
    peer: str = "127.0.0.1",
    base_url: str = "http://127.0.0.1:3000",
    user_id: int | None = 0,
) -> httpx.AsyncClient:
    """Return a client with the address ``peer``. As with a real server, a crash becomes a 500 reply."""
    app = served if isinstance(served, FastAPI) else create_app(served)

    async def listener(scope, receive, send):
        await app({**scope, "state": {PEER_USER: user_id if is_loopback(peer) else None}}, receive, send)

    transport = httpx.ASGITransport(listener, raise_app_exceptions=False, client=(peer, 54321))
    return httpx.AsyncClient(transport=transport, base_url=base_url, headers={"user-agent": "curl/8"})


async def get_json(http: httpx.AsyncClient, path: str) -> Any:
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 200, reply.text
    return reply.json()


async def error_of(http: httpx.AsyncClient, path: str) -> str:
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.json()["Code"]) == (500, "ERROR")
    return str(reply.json()["Message"])
