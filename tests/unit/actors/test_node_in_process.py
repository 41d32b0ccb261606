"""The Topology, Leader and gateway actors together, without Ray: startup, changes and shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sqlite3
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
import structlog

import api.app  # noqa: F401 - imported early, because the gateway importing it would block the other actors
from actors.actor_names import LEADER
from actors.clients import GatewayClient, LeaderClient, TopologyClient
from actors.handles import create
from actors.leader.leader_actor import LeaderActor
from actors.spec import Configuration, NodeSpec
from services.host.ports import free_port
from services.model.keys import InstanceKey
from services.model.request_errors import NotLeaderError, RefusedError, UnavailableError, UnknownInstanceError
from tests.support.nodes.ray_in_process import RayInProcess
from tests.support.waiting import wait_until_async


class RunningNode:
    def __init__(self, folder: Path, calls: Counter[str], **settings: Any) -> None:
        self.calls = calls
        self.port, self.database = free_port(), folder / "orchestray.db"
        file = folder / "orchestray.json"
        file.write_text(
            json.dumps(
                {
                    "BackendDB": "sqlite",
                    "SQLite3DataFile": str(self.database),
                    "ListenAddress": f"127.0.0.1:{self.port}",
                    **settings,
                }
            )
        )
        self.spec = NodeSpec.make(folder / "node", strict=False)
        self.spec.folder.mkdir()
        Configuration.begin(self.spec, (file,))
        self.topology, self.leader, self.gateway = TopologyClient(), LeaderClient(), GatewayClient()

    async def start(self) -> None:
        """Start only the Leader actor, which starts Topology, which starts the gateway."""
        await create(LeaderActor, {"name": LEADER}, self.spec)
        await self._until(self._all_actors_healthy)

    async def _all_actors_healthy(self) -> bool:
        try:
            return not any([await client.ping(10) for client in (self.leader, self.topology, self.gateway)])
        except UnavailableError:
            return False

    async def wait_until_leader(self) -> None:
        await self._until(self._is_leader)

    async def _is_leader(self) -> bool:
        return (await self.get("leader-check")).status_code == 200

    async def _until(self, condition: Callable[[], Awaitable[bool]]) -> None:
        for _ in range(600):
            if await condition():
                return
            await asyncio.sleep(0.05)
        pytest.fail(f"not within 30 s: {condition.__name__}")

    async def get(self, path: str) -> httpx.Response:
        async with httpx.AsyncClient() as client:
            return await client.get(f"http://127.0.0.1:{self.port}/api/{path}", timeout=10)

    def lease_holder(self) -> str:
        with closing(sqlite3.connect(self.database)) as store:
            return str(store.execute("SELECT node_id FROM lease").fetchone()[0])

    async def stop(self) -> None:
        await asyncio.gather(self.leader.stop(), self.topology.stop(), self.gateway.stop())


@contextlib.asynccontextmanager
async def running_node(
    folder: Path, patch: pytest.MonkeyPatch, **settings: Any
) -> AsyncIterator[RunningNode]:
    patch.chdir(folder)  # the actors change the working directory
    fake_ray = RayInProcess(patch.setattr, asyncio.get_running_loop())
    node = RunningNode(folder, fake_ray.calls, **settings)
    with pytest.raises(UnavailableError, match="there is no actor leader"):
        await node.leader.ping(1)
    await node.start()
    await node.wait_until_leader()
    yield node
    await node.stop()
    structlog.reset_defaults()


@pytest.fixture(params=["lease", "raft"])
async def node(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[RunningNode]:
    raft = {
        "RaftEnabled": True,
        "RaftDataDir": str(tmp_path),
        "RaftBind": f"127.0.0.1:{free_port()}",
        "RaftSecret": "x" * 40,
    }
    async with running_node(tmp_path, monkeypatch, **(raft if request.param == "raft" else {})) as node:
        yield node


async def test_a_change_is_seen_by_the_next_read_and_events_reach_the_gateway(node: RunningNode) -> None:
    assert (await node.get("disable-global-recoveries")).json()["Details"] == "disabled"
    assert (await node.get("check-global-recoveries")).json()["Details"] == "disabled"
    assert (await node.get("begin-downtime/db1/3306/me/repair")).json()["Code"] == "OK"
    assert await node.gateway.reload() == ()


async def test_an_error_of_a_call_is_raised_in_its_caller(node: RunningNode) -> None:
    key = InstanceKey("db1", 3306)
    with pytest.raises(RefusedError, match="db1:3306 is not deposed"):
        await node.leader.end_deposal(key, "me")
    with pytest.raises(UnknownInstanceError):
        await node.topology.view_of(key)


async def test_a_node_that_steps_down_is_elected_again(node: RunningNode) -> None:
    await node.leader.reelect()
    with pytest.raises(NotLeaderError, match="this node is not the leader"):
        await node.leader.reelect()
    await node.wait_until_leader()


@pytest.mark.long
@pytest.mark.alone
async def test_an_idle_node_makes_few_calls_between_actors(node: RunningNode) -> None:
    """Each call costs both processes a few milliseconds of CPU time."""
    began = time.monotonic()
    node.calls.clear()
    await asyncio.sleep(4)
    await wait_until_async(lambda: min(node.calls["leading"], node.calls["push"]) >= 2)
    seconds = time.monotonic() - began
    assert node.calls.keys() <= {"leading", "lead", "push", "ping", "snapshot"}
    assert node.calls["leading"] <= seconds + 1
    assert node.calls["push"] <= seconds + 1
    assert node.calls["ping"] <= 2, "a ping follows only a call that is 0.2 s late"


async def test_a_node_releases_its_lease_on_shutdown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_node(tmp_path, monkeypatch) as node:
        assert node.lease_holder() != ""
    assert node.lease_holder() == ""
