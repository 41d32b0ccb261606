"""Commands to a server, sent and answered in the event loop: a poll needs no thread.

The socket stays registered with the loop between commands. If it turns readable then, the server has reset or
closed the connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable, Sequence

from services.mysql.text_protocol import ReplyReader, Result

__all__ = ["ClosedError", "Exchange", "NoReplyError"]

_CHUNK_BYTES = 2**16


class ClosedError(OSError):
    """The connection has ended before the reply."""


class NoReplyError(Exception):
    """The time is up. Not a TimeoutError: the network has these too, for connections that are lost."""


class Exchange:
    """Belongs to one event loop; one command at a time. The socket is logged in and does not block."""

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
        """Send a command and return the reply, for which ``known`` are earlier results.

        Raises ErrorReply, after which the connection can be used, or NoReplyError, OSError or MalformedError,
        after which it cannot.
        """
        self._on_event = None
        self._reader = ReplyReader(known)
        reply: asyncio.Future[list[Result]] = self._loop.create_future()
        self._reply = reply
        timer = self._loop.call_later(timeout, _end, reply, NoReplyError())
        try:
            self._register()
            if self._socket.send(packet) < len(packet):
                raise ClosedError("the server does not read what is sent")
            return await reply
        finally:
            timer.cancel()
            self._reply = None

    def watch(self, on_event: Callable[[], None]) -> None:
        """Call ``on_event`` once when the idle connection turns readable. The next command ends the watch."""
        self._on_event = on_event
        self._register()

    def release(self) -> None:
        """Leave the socket to somebody else. A command that waits for its reply fails."""
        self._on_event = None
        if self._is_registered:
            self._is_registered = False
            self._loop.remove_reader(self._fd)
        if self._reply is not None:
            _end(self._reply, ClosedError("the connection was closed"))

    def _register(self) -> None:
        if not self._is_registered:
            self._loop.add_reader(self._fd, self._readable)
            self._is_registered = True

    def _readable(self) -> None:
        reply = self._reply
        if reply is None or reply.done():
            on_event = self._on_event
            self.release()
            if on_event is not None:
                on_event()
            return
        try:
            data = self._received()
            results = self._reader.feed(data) if data else None
        except Exception as error:  # of the network, a refusal, or malformed
            reply.set_exception(error)
        else:
            if results is not None:
                reply.set_result(results)

    def _received(self) -> bytes:
        """What has arrived; b"" if that is nothing yet. Raises ClosedError at the end."""
        chunks: list[bytes] = []
        # Under TLS, bytes may have been read from the network already, of which the loop knows nothing.
        with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError):
            while True:
                chunk = self._socket.recv(_CHUNK_BYTES)
                if not chunk:
                    if not chunks:
                        raise ClosedError("Lost connection to MySQL server during query")
                    break
                chunks.append(chunk)
                if len(chunk) < _CHUNK_BYTES and not isinstance(self._socket, ssl.SSLSocket):
                    break
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)


def _end(reply: asyncio.Future[list[Result]], error: Exception) -> None:
    if not reply.done():
        reply.set_exception(error)
