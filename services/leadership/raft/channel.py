"""An authenticated, one-way connection between two members. ``handshake`` opens it.

A frame is a four-byte length followed by the payload. Long messages are split into several frames.
"""

from __future__ import annotations

import ssl
import struct
from dataclasses import dataclass, field

from services.leadership.raft.admission import AnnouncedStatus
from services.leadership.raft.errors import PeerError
from services.leadership.raft.streams import Stream, TcpStream

FRAME_BYTES_MAX = 1024 * 1024
_LENGTH = struct.Struct(">I")


@dataclass(slots=True)
class Channel:
    """A framed connection to the peer ``member``. ``standing`` is the peer's latest announced status."""

    tcp: TcpStream
    _stream: Stream
    member: str = ""
    standing: AnnouncedStatus = field(default_factory=AnnouncedStatus)
    _received: bytearray = field(default_factory=bytearray)

    def write(self, data: bytes) -> None:
        self._stream.write(_LENGTH.pack(len(data)) + data)

    async def read(self, bytes_max: int = FRAME_BYTES_MAX) -> bytes:
        """Read the next frame. Raises PeerError if the connection closes or the frame is invalid."""
        try:
            (length,) = _LENGTH.unpack(await self._read_exactly(_LENGTH.size))
            if length > bytes_max:
                raise PeerError(f"received a frame of {length} bytes, but at most {bytes_max} are allowed")
            return await self._read_exactly(length)
        except ssl.SSLError as error:
            raise PeerError(f"the TLS session failed ({error.reason or error})") from error
        except OSError as error:
            raise PeerError("the connection was closed") from error

    async def _read_exactly(self, count: int) -> bytes:
        while len(self._received) < count:
            self._received += await self._stream.read()
        data = bytes(self._received[:count])
        del self._received[:count]
        return data

    def abort(self) -> None:
        self.tcp.abort()
