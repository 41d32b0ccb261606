"""Sends commands and reads their replies in the event loop, so that polls do not need a thread.

The socket stays registered with the loop between commands. If it becomes readable while idle, the server has
reset or closed the connection.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable, Sequence

from services.host.timers import call_later
from services.mysql.text_protocol import ReplyReader, Result

__all__ = ["ClosedError", "Exchange", "NoReplyError"]

_CHUNK_BYTES = 2**16


class ClosedError(OSError):
    """The connection was closed before the reply was complete."""


class NoReplyError(Exception):
    """The reply timed out. This is not a TimeoutError, which the OS also raises for lost connections."""


class Exchange:
    """Runs one command at a time on an authenticated, non-blocking socket. It is bound to one event loop."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        self._fd = connected.fileno()
        self._loop = asyncio.get_running_loop()
        self._is_registered = False
        self._reply: asyncio.Future[list[Result]] | None = None
        self._reader = ReplyReader()
        self._on_event: Callable[[], None] | None = None

    async def run(
        self, packet: bytes, *, timeout: float, known: Sequence[Result | None] = ()
    ) -> list[Result]:
        """Send a command and return its results. ``known`` holds earlier results of the same command.

        Raises ErrorReply, which leaves the connection usable, or NoReplyError, OSError or MalformedError,
        which do not.
        """
        self._on_event = None
        self._reader = ReplyReader(known)
        reply: asyncio.Future[list[Result]] = self._loop.create_future()
        self._reply = reply
        timer = call_later(self._loop, timeout, self._on_timeout, reply)
        try:
            self._register()
            if self._socket.send(packet) < len(packet):
                raise ClosedError("the server is not reading from the connection")
            return await reply
        finally:
            timer.cancel()
            self._reply = None

    def watch(self, on_event: Callable[[], None]) -> None:
        """Call ``on_event`` once if the idle connection becomes readable before the next command."""
        self._on_event = on_event
        self._register()

    def release(self) -> None:
        """Unregister the socket from the event loop, and fail any command that is waiting for a reply."""
        self._on_event = None
        if self._is_registered:
            self._is_registered = False
            self._loop.remove_reader(self._fd)
        if self._reply is not None:
            _fail(self._reply, ClosedError("the connection was closed"))

    def _register(self) -> None:
        if not self._is_registered:
            self._loop.add_reader(self._fd, self._on_readable)
            self._is_registered = True

    def _on_timeout(self, reply: asyncio.Future[list[Result]]) -> None:
        if not reply.done():  # the reply may have arrived while this process waited for the CPU
            self._on_readable()
        _fail(reply, NoReplyError)

    def _on_readable(self) -> None:
        reply = self._reply
        if reply is None or reply.done():
            on_event = self._on_event
            self.release()
            if on_event is not None:
                on_event()
            return
        try:
            data = self._read_available()
            results = self._reader.feed(data) if data else None
        except Exception as error:  # network error, error packet or malformed reply
            reply.set_exception(error)
        else:
            if results is not None:
                reply.set_result(results)

    def _read_available(self) -> bytes:
        """Return the bytes that are available, or b"" if there are none yet. Raises ClosedError at EOF."""
        chunks: list[bytes] = []
        # The TLS layer may hold buffered bytes that the event loop cannot see, so drain the socket.
        try:
            while True:
                chunk = self._socket.recv(_CHUNK_BYTES)
                if not chunk:
                    if not chunks:
                        raise ClosedError("Lost connection to MySQL server during query")
                    break
                chunks.append(chunk)
                if len(chunk) < _CHUNK_BYTES and not isinstance(self._socket, ssl.SSLSocket):
                    break
        except (BlockingIOError, ssl.SSLWantReadError):
            pass
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)


def _fail(reply: asyncio.Future[list[Result]], error: Exception | type[Exception]) -> None:
    if not reply.done():
        reply.set_exception(error)
