"""Connections between members. Each member connects to every other: it sends on the connections that it
opened and receives on those that it accepted.

Everything has a limit: the queue of messages (the oldest are dropped; raft sends them again), the size of a
message, the time of a handshake and of a write, the number of incoming connections. A long message is sent in
parts, and shorter ones pass between them: a snapshot delays no heartbeat.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import ssl
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace

import msgpack
import structlog

from services.consensus.learners import may_handle
from services.consensus.messages import AppendEntries, AppendReply, InstallSnapshot, Message
from services.host import round_trips
from services.raft.cancellation import cancel_and_wait
from services.raft.channel import FRAME_BYTES_MAX, Channel, greet
from services.raft.config import RaftConfig, TlsFiles
from services.raft.errors import PeerError, RaftConfigurationError
from services.raft.listener import HANDSHAKE_SECONDS, Listener
from services.raft.member_queries import QUERY, REPLY, MemberQueries, QueryHandler, refuse_queries
from services.raft.name_resolver import NameResolver
from services.raft.wire import SNAPSHOT_BYTES_MAX, decode, encode, extension_frame, extension_in
from services.topology.addresses import is_loopback

__all__ = ["Peer", "Peers"]

_log = structlog.get_logger(__name__)

_PART_BYTES = 64 * 1024
_QUEUE_MAX = 256
_CONNECT_SECONDS = 1.0
_WRITE_SECONDS = 2.0
_RECONNECT_SECONDS = (0.05, 1.0)

Receive = Callable[[str, Message], None]


class Peer:
    """The connection to one other member. ``error`` is why there is none, or empty."""

    def __init__(self, config: RaftConfig, member: str, context: ssl.SSLContext | None) -> None:
        self.member = member
        self.address = config.members[member]
        self.connected = False
        self.error = "not connected yet"
        self.dropped = 0
        self._config = config
        self._context = context
        self._names = NameResolver(self.address)
        self._queue: deque[bytes] = deque()
        self._parts: deque[bytes] = deque()
        self._bulk = 0
        self._arrived = asyncio.Event()

    def send(self, message: Message) -> None:
        if not self.connected:
            return  # the message would be outdated by the time there is a connection
        if isinstance(message, InstallSnapshot):
            self._send_in_parts(message)
            return
        if isinstance(message, AppendEntries | AppendReply) and message.extension:
            self.send_frame(extension_frame(message.extension))
        self.send_frame(b"\0" + encode(message))

    def send_frame(self, frame: bytes) -> bool:
        """Queue a frame. False if there is no connection; if this one breaks, the frame is lost."""
        if not self.connected:
            return False
        if len(self._queue) >= _QUEUE_MAX:
            self._queue.popleft()
            self.dropped += 1
        self._queue.append(frame)
        self._arrived.set()
        return True

    def _send_in_parts(self, message: InstallSnapshot) -> None:
        if self._parts:
            return  # another one is being sent
        data = encode(message)
        self._bulk += 1
        count = -(-len(data) // _PART_BYTES)
        for number in range(count):
            part = data[number * _PART_BYTES : (number + 1) * _PART_BYTES]
            self._parts.append(b"\1" + bytes(msgpack.packb([self._bulk, number, count, part])))
        self._arrived.set()

    async def run(self) -> None:
        """Connect, send, and connect again, until cancelled."""
        pause = _RECONNECT_SECONDS[0]
        try:
            while True:
                try:
                    channel = await self._connect()
                except (PeerError, OSError, asyncio.TimeoutError) as error:
                    self._failed(error)
                else:
                    pause = _RECONNECT_SECONDS[0]
                    await self._use(channel)
                await asyncio.sleep(pause * random.uniform(0.8, 1.2))  # noqa: S311  (spreads, hides nothing)
                pause = min(pause * 2, _RECONNECT_SECONDS[1])
        finally:
            self._names.end()

    async def _connect(self) -> Channel:
        """To the first of the member's addresses at which it authenticates."""
        failures: list[Exception] = []
        for address in await self._names.addresses():
            try:
                return await self._connect_to(address)
            except (PeerError, OSError, asyncio.TimeoutError) as error:
                failures.append(error)
        # A refusal by a process there says more than an address at which nothing answers.
        failure = next((one for one in failures if isinstance(one, PeerError)), failures[-1])
        if self._names.error:
            raise PeerError(f"{self._names.error}; at its last known address: {_text(failure)}")
        raise failure

    async def _connect_to(self, address: str) -> Channel:
        if not self._config.is_protected and not is_loopback(address):
            raise PeerError(f"{address} is not of this host, and there are neither TLS files nor a secret")
        connecting = asyncio.open_connection(
            address, self.address.port, ssl=self._context, limit=2 * FRAME_BYTES_MAX
        )
        try:
            channel = Channel(
                *await asyncio.wait_for(connecting, _CONNECT_SECONDS + round_trips.allowance(2, address))
            )
        except ssl.SSLError as error:
            raise self._tls_error(error) from error
        try:
            _tune(channel)
            seconds = HANDSHAKE_SECONDS + round_trips.allowance(3, address)
            await asyncio.wait_for(greet(channel, self._config, self.member), seconds)
            round_trips.measure(address, channel.writer.get_extra_info("socket"))
        except BaseException:
            channel.abort()
            raise
        return channel

    def _tls_error(self, error: ssl.SSLError) -> PeerError:
        assert self._config.tls is not None
        if isinstance(error, ssl.SSLCertVerificationError):
            return PeerError(
                f"its certificate is not accepted ({error.verify_message}): it must be signed by the "
                f"authority in {self._config.tls.authority}, which must be the same on all members"
            )
        return PeerError(f"no TLS with it ({error.reason or error}): all members must use the RaftSSL files")

    async def _use(self, channel: Channel) -> None:
        self._queue.clear()
        self._parts.clear()
        self.connected, self.error = True, ""
        ended = asyncio.ensure_future(channel.read(0))  # the other side never sends on it
        sending = asyncio.ensure_future(self._send_all(channel))
        try:
            await asyncio.wait({ended, sending}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self.connected = False
            channel.abort()
            for task in (ended, sending):
                task.cancel()
            results = await asyncio.gather(ended, sending, return_exceptions=True)
        self._failed(next((one for one in results if isinstance(one, Exception)), PeerError("it ended")))

    async def _send_all(self, channel: Channel) -> None:
        while True:
            await self._arrived.wait()
            while self._queue or self._parts:
                while self._queue:
                    channel.write(self._queue.popleft())
                if self._parts:
                    channel.write(self._parts.popleft())
                await asyncio.wait_for(channel.writer.drain(), _WRITE_SECONDS)
            self._arrived.clear()

    def _failed(self, error: BaseException) -> None:
        text = _text(error)
        if text != self.error:
            _log.info("raft: no connection", member=self.member, address=str(self.address), error=text)
        self.error = text


def _text(error: BaseException) -> str:
    return str(error) or type(error).__name__


@dataclass(slots=True)
class _Parts:
    bulk: int = 0
    data: bytearray | None = None
    next: int = 0


class Peers:
    """All connections of one member. ``receive`` is called in the event loop for each message; ``answer``
    replies to queries of other members."""

    def __init__(self, config: RaftConfig, receive: Receive, answer: QueryHandler = refuse_queries) -> None:
        self._config = config
        self._receive = receive
        server_context, client_context = _contexts(config.tls)
        self.members = {member: Peer(config, member, client_context) for member in config.peers}
        self.queries = MemberQueries(lambda member, frame: self.members[member].send_frame(frame), answer)
        self._listener = Listener(config, server_context, self._receive_from)
        self._connecting: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Raises RaftConfigurationError if the address cannot be used."""
        await self._listener.start()
        self._connecting = [asyncio.ensure_future(peer.run()) for peer in self.members.values()]

    async def stop(self) -> None:
        await cancel_and_wait(self._connecting)
        await self._listener.stop()
        await self.queries.stop()

    def can_receive_from(self, member: str) -> bool:
        """Whether the other member has a connection to this one."""
        return member in self._listener.channels

    @property
    def refused(self) -> tuple[str, ...]:
        """Recently refused connections, with the reason."""
        return self._listener.refused

    @property
    def differently_configured(self) -> dict[str, frozenset[str]]:
        """Connected members whose configuration lists other members than this one's."""
        own = frozenset(self._config.members)
        return {
            name: one.configured for name, one in self._listener.channels.items() if one.configured != own
        }

    async def _receive_from(self, channel: Channel) -> None:
        parts, announced = _Parts(), 0.0
        while True:
            frame = await channel.read()
            extension, announced = announced, extension_in(frame)
            kind, data = frame[:1], frame[1:]
            if kind == b"\1":
                whole = _joined(parts, data)
                if whole is None:
                    continue
                data = whole
            elif kind in (QUERY, REPLY):
                self.queries.received(channel.member, kind, data)
                continue
            elif kind != b"\0":
                raise PeerError(f"a frame of the unknown kind {kind!r}")
            message = decode(data)
            if extension and isinstance(message, AppendEntries | AppendReply):
                message = replace(message, extension=extension)
            if may_handle(message, frozenset(self._config.members), channel.configured):
                self._receive(channel.member, message)


def _joined(parts: _Parts, data: bytes) -> bytes | None:
    """The whole message, once its last part is here. Parts come in order, or from the first one again."""
    try:
        bulk, number, count, part = msgpack.unpackb(data)
        fits = 0 <= number < count and count * _PART_BYTES <= 2 * SNAPSHOT_BYTES_MAX
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise PeerError("a malformed part of a message") from error
    if number == 0:
        parts.bulk, parts.data, parts.next = bulk, bytearray(), 0
    if not fits or parts.data is None or bulk != parts.bulk or number != parts.next:
        raise PeerError("a part of a message that does not follow the one before")
    parts.data += part
    parts.next += 1
    if parts.next < count:
        return None
    whole, parts.data = bytes(parts.data), None
    return whole


def _tune(channel: Channel) -> None:
    """Data that is not acknowledged in time ends the connection, so that there is a new one sooner."""
    found: socket.socket = channel.writer.get_extra_info("socket")
    with contextlib.suppress(OSError):
        found.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            found.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(_WRITE_SECONDS * 1000))
    channel.writer.transport.set_write_buffer_limits(high=4 * _PART_BYTES)


def _contexts(files: TlsFiles | None) -> tuple[ssl.SSLContext | None, ssl.SSLContext | None]:
    """For incoming and outgoing connections. ``channel`` checks which member the certificate names."""
    if files is None:
        return None, None
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in contexts:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_cert_chain(files.certificate, files.key)
            context.load_verify_locations(files.authority)
        except (OSError, ssl.SSLError) as error:
            raise RaftConfigurationError(
                f"the TLS files of raft, {files.certificate}, {files.key} and {files.authority}, "
                f"cannot be used: {error}"
            ) from error
    return contexts
