"""The agent holds a reply until its answer changes, and follows the Leader's notices before the polls."""

import asyncio
import socket
import time

import pytest

from services.integrations.proxies.announced_writers import AnnouncedWriters
from services.model.keys import NO_KEY, InstanceKey
from services.model.writer_change import WriterChange
from services.node import haproxy_agent
from tests.support.waiting import wait_until_async
from tests.unit.api.app_client import memory_node

OLD, NEW = InstanceKey("orders-1.example.com", 3306), InstanceKey("orders-2.example.com", 3306)


class Agent(haproxy_agent.HAProxyAgent):
    def __init__(self, node):
        super().__init__(node)
        self.node, self.listening = node, socket.create_server(("127.0.0.1", 0))
        self.cluster_id = node.topology.cluster_of(OLD).id

    async def ask(self, line):
        reader, writer = await asyncio.open_connection(*self.listening.getsockname())
        writer.write(f"{line} orders\n".encode())
        try:
            return (await asyncio.wait_for(reader.read(), 20)).decode().strip()
        finally:
            writer.close()

    async def held(self, line, count=1):
        await self.ask(line)  # a new answer is not held
        tasks = [asyncio.ensure_future(self.ask(line)) for _ in range(count)]
        await wait_until_async(lambda: len(self._questions[f"{line} orders"].waiting) == count, 20, line)
        return asyncio.gather(*tasks)


@pytest.fixture
async def agent(tmp_path):
    async with memory_node(tmp_path) as node, await (agent := Agent(node)).start(agent.listening):
        yield agent


@pytest.fixture
def endless_hold(monkeypatch):
    monkeypatch.setattr(haproxy_agent, "_HOLD_SECONDS", 600)
    monkeypatch.setattr(haproxy_agent, "_HOLD_SHARE", 10**9)


@pytest.mark.usefixtures("endless_hold")
async def test_a_takeover_releases_the_old_writer_and_then_the_new_one(agent):
    old, new = await agent.held(f"hold writer {OLD}", 1200), await agent.held(f"hold writer {NEW}")
    agent.announce(WriterChange(agent.cluster_id, NO_KEY), time.monotonic())
    assert set(await old) == {"down #writes are paused"} and not new.done()
    assert await agent.ask(f"writer {OLD}") == "ready up", "released configurations follow only the polls"
    agent.announce(WriterChange(agent.cluster_id, NEW), time.monotonic())
    assert await new == ["ready up"]
    assert await agent.ask(f"hold binlog {NEW}") == "down #the master"


@pytest.mark.usefixtures("endless_hold")
async def test_a_master_that_may_commit_goes_down_first(agent):
    old, new = await agent.held(f"hold writer {OLD}"), await agent.held(f"hold writer {NEW}")
    agent.announce(WriterChange(agent.cluster_id, NEW, may_overlap=True), began := time.monotonic())
    assert await old == ["down #writes are paused"]
    assert await new == ["ready up"] and time.monotonic() - began >= 0.05


@pytest.mark.usefixtures("endless_hold")
async def test_a_former_leader_releases_its_checks_and_holds_empty_replies_briefly(agent):
    held = await agent.held(f"hold writer {OLD}")
    agent.node.is_leader = False
    agent.refresh()
    assert await held == [""]
    began = time.monotonic()
    assert await agent.ask(f"hold writer {OLD}") == "" and time.monotonic() - began >= 0.09


async def test_a_replaced_master_is_drained_before_its_connections_are_closed(agent):
    assert await agent.ask(f"hold writer {OLD}") == "ready up"
    agent.announce(WriterChange(agent.cluster_id, NEW), time.monotonic())
    await asyncio.sleep(0.06)  # a proxy that asks late gets its turn too
    assert await agent.ask(f"hold writer {OLD}") == "drain"
    await asyncio.sleep(0.06)
    assert await agent.ask(f"hold writer {OLD}") == "down #not the master"


async def test_the_empty_reply_for_an_unknown_server_is_held(agent):
    began = time.monotonic()
    assert await agent.ask("hold writer db9") == "" and time.monotonic() - began >= 0.49


@pytest.mark.parametrize(("writer", "seconds"), [(OLD, 2), (NO_KEY, 2), (NEW, 10)])
async def test_a_notice_lasts_until_the_polls_agree_and_ignores_older_ones(agent, writer, seconds):
    announced = AnnouncedWriters()
    announced.note(WriterChange(agent.cluster_id, writer), 100)
    announced.note(WriterChange(agent.cluster_id, InstanceKey("earlier", 3306)), 99.9)
    assert announced.current(agent.node.topology, 99.9 + seconds) == {agent.cluster_id: writer}
    assert announced.current(agent.node.topology, 100.1 + seconds) == {}
