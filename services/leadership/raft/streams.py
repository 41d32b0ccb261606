"""Byte streams for raft's connections: a TCP connection, and a TLS session on top of any stream.

asyncio's own TLS transport drops the alert of a failed handshake, which tells the peer why it was refused.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from typing import Protocol

_CHUNK_BYTES = 64 * 1024
_OPENING_BYTES = 4096


class Stream(Protocol):
    def write(self, data: bytes) -> None:
        """Send data, or buffer it without waiting."""

    async def read(self) -> bytes:
        """Return at least one byte. Raises OSError, which includes SSLError, if the stream has ended."""


class TcpStream:
    """A TCP connection. ``opening`` keeps the first bytes received, to explain a failed handshake."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self.writer = reader, writer
        self.opening = b""

    def write(self, data: bytes) -> None:
        self.writer.write(data)

    async def read(self) -> bytes:
        if not (data := await self._reader.read(_CHUNK_BYTES)):
            raise ConnectionResetError("the connection was closed")
        self.opening += data[: _OPENING_BYTES - len(self.opening)]
        return data

    def abort(self) -> None:
        self.writer.transport.abort()


class TlsStream:
    """A TLS session whose records travel in ``carrier``. Create it with `start`."""

    def __init__(self, carrier: Stream, context: ssl.SSLContext) -> None:
        self._carrier = carrier
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        is_server = context.protocol is ssl.PROTOCOL_TLS_SERVER
        self.session = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)

    @classmethod
    async def start(cls, carrier: Stream, context: ssl.SSLContext) -> TlsStream:
        """Perform the handshake, on the side for which the context was made. Raises OSError."""
        stream = cls(carrier, context)
        await stream._complete(stream.session.do_handshake)
        return stream

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[self.session.write(rest) :]
        self._flush()

    async def read(self) -> bytes:
        if not (self._incoming.pending or self.session.pending()):  # saves a failing read for each frame
            self._incoming.write(await self._carrier.read())
        if not (data := await self._complete(lambda: self.session.read(_CHUNK_BYTES))):
            raise ConnectionResetError("the connection was closed")
        return data

    async def _complete[T](self, operation: Callable[[], T]) -> T:
        """Repeat the operation until it has received all the records that it needs."""
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                pass
            finally:
                self._flush()  # after a failure, this sends the alert
            self._incoming.write(await self._carrier.read())

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._carrier.write(self._outgoing.read())
