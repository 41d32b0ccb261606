"""Running commands in the event loop. A closed connection is noticed during and between commands."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator

import pytest

from services.mysql.protocol.exchange import ClosedError, Exchange, NoReplyError
from services.mysql.protocol.text_protocol import PING, ErrorReply
from tests.support.hosts.promises import check_speed
from tests.support.waiting import wait_until_async
from tests.unit.mysql.replies import Table, error_reply, reply

TABLE: Table = ("a",), [("1",)]


class FakeServer:
    """The server's side of a socket pair."""

    def __init__(self) -> None:
        client_socket, self.server_socket = socket.socketpair()
        client_socket.setblocking(False)
        self.server_socket.setblocking(False)
        self.client_socket = client_socket
        self.exchange = Exchange(client_socket)

    async def answer(self, *parts: bytes) -> bytes:
        """Receive one command, and send the parts of a reply one after the other."""
        loop = asyncio.get_running_loop()
        command = await loop.sock_recv(self.server_socket, 1000)
        for part in parts:
            await loop.sock_sendall(self.server_socket, part)
            await asyncio.sleep(0.001)
        return command


@pytest.fixture
async def server() -> AsyncIterator[FakeServer]:
    server = FakeServer()
    yield server
    server.exchange.release()
    server.client_socket.close()
    server.server_socket.close()


async def test_a_reply_that_arrives_in_parts_is_reassembled(server: FakeServer) -> None:
    whole = reply(TABLE, None)
    answering = asyncio.ensure_future(server.answer(whole[:7], whole[7:40], whole[40:]))
    first, second = await server.exchange.run(PING, timeout=20)
    assert (first.rows, second.rows) == ([{"a": "1"}], [])
    assert await answering == PING


async def test_a_reply_larger_than_the_read_buffer_is_read_completely(server: FakeServer) -> None:
    answering = asyncio.ensure_future(server.answer(reply((("a",), [("x" * 300_000,)] * 3))))
    (result,) = await server.exchange.run(PING, timeout=20)
    assert [len(row["a"] or "") for row in result.rows] == [300_000] * 3
    await answering


async def test_the_connection_is_still_usable_after_an_error_reply(server: FakeServer) -> None:
    answering = asyncio.ensure_future(server.answer(error_reply(1064, "no")))
    with pytest.raises(ErrorReply):
        await server.exchange.run(PING, timeout=20)
    await answering
    answering = asyncio.ensure_future(server.answer(reply(None)))
    assert [result.rows for result in await server.exchange.run(PING, timeout=20)] == [[]]
    await answering


async def test_a_command_without_a_reply_times_out(server: FakeServer) -> None:
    began = time.monotonic()
    with pytest.raises(NoReplyError):
        await server.exchange.run(PING, timeout=0.05)
    check_speed(time.monotonic() - began, 1)


@pytest.mark.parametrize("part", [b"", reply(TABLE)[:9]])
async def test_a_command_fails_if_the_server_closes_the_connection(server: FakeServer, part: bytes) -> None:
    async def close_connection() -> None:
        await server.answer(part)
        server.server_socket.close()

    ending = asyncio.ensure_future(close_connection())
    with pytest.raises(ClosedError, match="Lost connection"):
        await server.exchange.run(PING, timeout=20)
    await ending


async def test_a_command_fails_when_the_connection_is_released(server: FakeServer) -> None:
    asyncio.get_running_loop().call_later(0.01, server.exchange.release)
    with pytest.raises(ClosedError):
        await server.exchange.run(PING, timeout=20)


async def test_closing_an_idle_connection_notifies_the_watcher_once(server: FakeServer) -> None:
    events: list[float] = []
    answering = asyncio.ensure_future(server.answer(reply(None)))
    await server.exchange.run(PING, timeout=20)
    await answering
    server.exchange.watch(lambda: events.append(time.monotonic()))
    await asyncio.sleep(0.02)
    assert not events
    server.server_socket.close()
    await wait_until_async(lambda: events)
    await asyncio.sleep(0.05)
    assert len(events) == 1


async def test_a_connection_closed_before_the_watch_begins_is_noticed(server: FakeServer) -> None:
    answering = asyncio.ensure_future(server.answer(reply(None)))
    await server.exchange.run(PING, timeout=20)
    await answering
    server.server_socket.close()
    await asyncio.sleep(0.02)
    event = asyncio.Event()
    server.exchange.watch(event.set)
    await asyncio.wait_for(event.wait(), 20)
