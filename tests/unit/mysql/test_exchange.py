"""Commands in the event loop: every end of a connection is noticed, in a command and between two."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator

import pytest

from services.mysql.exchange import ClosedError, Exchange, NoReplyError
from services.mysql.text_protocol import PING, ErrorReply
from tests.unit.mysql.replies import Table, refusal, reply

TABLE: Table = ("a",), [("1",)]


class Server:
    """The other end of a connection."""

    def __init__(self) -> None:
        ours, self.end = socket.socketpair()
        ours.setblocking(False)
        self.end.setblocking(False)
        self.ours = ours
        self.exchange = Exchange(ours)

    async def answer(self, *parts: bytes) -> bytes:
        """Receive one command, and send the parts of a reply one after the other."""
        loop = asyncio.get_running_loop()
        command = await loop.sock_recv(self.end, 1000)
        for part in parts:
            await loop.sock_sendall(self.end, part)
            await asyncio.sleep(0.001)
        return command


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    server = Server()
    yield server
    server.exchange.release()
    server.ours.close()
    server.end.close()


async def test_a_reply_in_parts(server: Server) -> None:
    whole = reply(TABLE, None)
    answering = asyncio.ensure_future(server.answer(whole[:7], whole[7:40], whole[40:]))
    first, second = await server.exchange.run(PING, timeout=5)
    assert (first.rows, second.rows) == ([{"a": "1"}], [])
    assert await answering == PING


async def test_a_reply_that_is_longer_than_what_is_read_at_once(server: Server) -> None:
    answering = asyncio.ensure_future(server.answer(reply((("a",), [("x" * 300_000,)] * 3))))
    (result,) = await server.exchange.run(PING, timeout=5)
    assert [len(row["a"] or "") for row in result.rows] == [300_000] * 3
    await answering


async def test_after_a_refusal_the_connection_is_used_again(server: Server) -> None:
    answering = asyncio.ensure_future(server.answer(refusal(1064, "no")))
    with pytest.raises(ErrorReply):
        await server.exchange.run(PING, timeout=5)
    await answering
    answering = asyncio.ensure_future(server.answer(reply(None)))
    assert [result.rows for result in await server.exchange.run(PING, timeout=5)] == [[]]
    await answering


async def test_without_a_reply_a_command_ends_in_time(server: Server) -> None:
    began = time.monotonic()
    with pytest.raises(NoReplyError):
        await server.exchange.run(PING, timeout=0.05)
    assert time.monotonic() - began < 1


@pytest.mark.parametrize("part", [b"", reply(TABLE)[:9]])
async def test_a_connection_that_ends_in_a_command(server: Server, part: bytes) -> None:
    async def end() -> None:
        await server.answer(part)
        server.end.close()

    ending = asyncio.ensure_future(end())
    with pytest.raises(ClosedError, match="Lost connection"):
        await server.exchange.run(PING, timeout=5)
    await ending


async def test_a_command_fails_when_the_connection_is_released(server: Server) -> None:
    asyncio.get_running_loop().call_later(0.01, server.exchange.release)
    with pytest.raises(ClosedError):
        await server.exchange.run(PING, timeout=5)


async def test_the_end_of_an_idle_connection_is_an_event_and_only_one(server: Server) -> None:
    events: list[float] = []
    answering = asyncio.ensure_future(server.answer(reply(None)))
    await server.exchange.run(PING, timeout=5)
    await answering
    server.exchange.watch(lambda: events.append(time.monotonic()))
    await asyncio.sleep(0.02)
    assert not events
    server.end.close()
    await asyncio.sleep(0.05)
    assert len(events) == 1


async def test_an_event_before_the_watch_is_not_lost(server: Server) -> None:
    answering = asyncio.ensure_future(server.answer(reply(None)))
    await server.exchange.run(PING, timeout=5)
    await answering
    server.end.close()
    await asyncio.sleep(0.02)
    event = asyncio.Event()
    server.exchange.watch(event.set)
    await asyncio.wait_for(event.wait(), 5)
