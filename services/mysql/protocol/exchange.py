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
from services.mysql.protocol.text_protocol import ReplyReader, Result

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
        self._ahead = b""  # the command of `send_ahead`, until its reply has been dealt with
        self._received = b""
        self._error: OSError | None = None
        self._on_reply: Callable[[bytes | None], bool] | None = None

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
            if not self._ahead:
                self._send(packet)
            elif (results := self._take_over(packet)) is not None:
                return results
            return await reply
        finally:
            timer.cancel()
            self._reply = None

    def _send(self, packet: bytes) -> None:
        if self._socket.send(packet) < len(packet):
            raise ClosedError("the server is not reading from the connection")

    def send_ahead(self, packet: bytes, on_reply: Callable[[bytes | None], bool]) -> None:
        """Send a command on a watched connection, and pass its reply so far to ``on_reply`` as it grows.

        That gets None after a network error. Unless it returns True, `run` must follow with the same command.
        """
        self._ahead, self._on_reply = packet, on_reply
        try:
            self._send(packet)
        except OSError as error:
            self._fail_ahead(error)

    def look(self) -> None:
        """Read what has arrived of the reply to `send_ahead`."""
        if self._on_reply is None:
            return
        try:
            self._received += self._read_available()
        except OSError as error:
            self._fail_ahead(error)
            return
        if self._on_reply(self._received):
            self._ahead, self._received, self._on_reply = b"", b"", None

    def _fail_ahead(self, error: OSError) -> None:
        on_reply, self._error = self._on_reply, error
        self.release()
        if on_reply is not None:
            on_reply(None)

    def _take_over(self, packet: bytes) -> list[Result] | None:
        assert packet == self._ahead, "another command is in flight"
        received, self._ahead, self._received, self._on_reply = self._received, b"", b"", None
        results = self._reader.feed(received) if received else None
        if results is None and self._error is not None:
            raise self._error
        return results

    def watch(self, on_event: Callable[[], None]) -> None:
        """Call ``on_event`` once if the idle connection becomes readable before the next command."""
        self._on_event = on_event
        self._register()

    def release(self) -> None:
        """Unregister the socket from the event loop, and fail any command that is waiting for a reply."""
        self._on_event = self._on_reply = None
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
        if self._on_reply is not None:
            self.look()
            return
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
        except BlockingIOError, ssl.SSLWantReadError:
            pass
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)


def _fail(reply: asyncio.Future[list[Result]], error: Exception | type[Exception]) -> None:
    if not reply.done():
        reply.set_exception(error)
