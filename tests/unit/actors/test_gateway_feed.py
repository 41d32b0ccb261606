"""A gateway that is starting is not flooded with full pushes."""

import asyncio
from itertools import count

from actors.topology import gateway_set
from actors.topology.pushes import PushBuilder
from services.model.request_errors import UnavailableError
from tests.support.mysql.many_servers import ManyServers


class SlowGateway:
    """Serves after five calls of any kind."""

    def __init__(self):
        self.calls, self.rejected, self.updated = 0, 0, asyncio.Event()

    async def ping(self, _seconds):
        self.calls += 1
        return "is starting" if self.calls < 5 else ""

    async def push(self, push):
        if await self.ping(0):
            self.rejected += 1
            raise UnavailableError("is starting")
        self.updated.set()
        return push.number


async def test_a_rejected_push_is_repeated_only_once_the_gateway_serves(monkeypatch):
    monkeypatch.setattr(gateway_set, "_RETRY_SECONDS", 0)
    gateway = SlowGateway()
    feed = gateway_set._Feed(gateway, PushBuilder("run", count(1), ManyServers(3).state), lambda: None)
    feed.changed()
    task = asyncio.ensure_future(feed.run())
    await asyncio.wait_for(gateway.updated.wait(), 10)
    task.cancel()
    assert gateway.rejected == 1
