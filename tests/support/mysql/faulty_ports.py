"""Misbehaving servers and proxies that run in the current event loop."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from services.model.keys import InstanceKey

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
_HANDOVER_ITERATIONS = 4
_TLS_HELLO = b"\x16\x03\x01"


@asynccontextmanager
async def bad_server(serve: Serve) -> AsyncIterator[InstanceKey]:
    """Listen on a free port during the block, and handle each connection with ``serve``."""
    tasks: set[asyncio.Task[None]] = set()
    writers: set[asyncio.StreamWriter] = set()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def work() -> None:
            with contextlib.suppress(OSError):
                await serve(reader, writer)

        writers.add(writer)
        task = asyncio.ensure_future(work())
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    try:
        yield InstanceKey("127.0.0.1", server.sockets[0].getsockname()[1])
    finally:
        # asyncio leaks a connection that it has accepted but not yet handed over when the server closes.
        asyncio.get_running_loop().remove_reader(server.sockets[0].fileno())
        for _ in range(_HANDOVER_ITERATIONS):
            await asyncio.sleep(0)
        server.close()
        for task in tasks:
            task.cancel()
        for writer in writers:
            writer.transport.abort()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.wait_for(server.wait_closed(), 5)


class Proxy:
    """A TCP proxy to ``target`` that injects faults. Within ``async with``, it listens at ``key``.

    ``hold()`` delays client requests until ``release()``. ``cut()`` blocks both directions, like a network
    partition, until ``reconnect()``. After ``end_replies(n)`` the server's replies stop after ``n`` more
    bytes, counted over all connections; with ``cuts`` the connection is then closed. After ``dribble(s)``
    replies arrive at one byte every ``s`` seconds. ``delay_next(s)`` delays only the next new connection.
    With ``drops_tls``, TLS handshakes never reach the server.
    """

    def __init__(self, target: InstanceKey, *, drops_tls: bool = False) -> None:
        self._target, self._drops_tls = target, drops_tls
        self._requests_pass = asyncio.Event()
        self._requests_pass.set()
        self._replies_pass = asyncio.Event()
        self._replies_pass.set()
        self._budget: int | None = None
        self._cuts = False
        self._pause = 0.0
        self._delays: list[float] = []

    async def __aenter__(self) -> Proxy:
        self._context = bad_server(self._serve)
        self.key = await self._context.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._context.__aexit__(None, None, None)

    def hold(self) -> None:
        self._requests_pass.clear()

    def release(self) -> None:
        self._requests_pass.set()

    def cut(self) -> None:
        self._requests_pass.clear()
        self._replies_pass.clear()

    def reconnect(self) -> None:
        self._requests_pass.set()
        self._replies_pass.set()

    def end_replies(self, after: int, *, cuts: bool) -> None:
        self._budget, self._cuts = after, cuts

    def dribble(self, seconds: float) -> None:
        self._pause = seconds

    def delay_next(self, seconds: float) -> None:
        self._delays.append(seconds)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._delays:
            await asyncio.sleep(self._delays.pop(0))
        server_reader, server_writer = await asyncio.open_connection(self._target.hostname, self._target.port)
        sending = asyncio.ensure_future(self._requests(reader, server_writer))
        try:
            await self._replies(server_reader, writer)
        finally:
            sending.cancel()
            server_writer.transport.abort()
            writer.close()

    async def _requests(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                await self._requests_pass.wait()
                if self._drops_tls and _TLS_HELLO in data:
                    continue
                writer.write(data)
                await writer.drain()
            writer.close()

    async def _replies(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            if self._budget is not None:
                data, self._budget = data[: self._budget], max(0, self._budget - len(data))
            await self._replies_pass.wait()
            while self._pause and data:  # checked after the read, which may predate dribble()
                writer.write(data[:1])
                await writer.drain()
                data = data[1:]
                await asyncio.sleep(self._pause)
            writer.write(data)
            await writer.drain()
            if self._budget == 0:
                if self._cuts:
                    return
                await asyncio.Event().wait()
