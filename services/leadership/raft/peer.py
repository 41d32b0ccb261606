"""The outgoing connection to one peer.

The send queue, message size, handshake time, write time and number of incoming connections are all bounded.
When the queue is full, the oldest messages are dropped, and raft resends them. A snapshot is sent in parts
that are interleaved with other messages, so that it does not delay heartbeats.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
import socket
from collections import deque

import structlog

from services.host import round_trips
from services.host.clock import boottime
from services.host.host_addresses import HostAddresses
from services.host.tasks import cancel_and_wait
from services.host.timeouts import wait_for
from services.leadership.consensus.messages import InstallSnapshot, Message
from services.leadership.raft.channel import FRAME_BYTES_MAX, Channel
from services.leadership.raft.credentials import Contexts
from services.leadership.raft.errors import PeerError, SecretMismatchError
from services.leadership.raft.handshake import client_handshake
from services.leadership.raft.listener import HANDSHAKE_SECONDS
from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.streams import TcpStream
from services.leadership.raft.wire import STANDING, encode
from services.model.backoff import Backoff

_log = structlog.get_logger(__name__)

PART_BYTES = 64 * 1024
_QUEUE_MAX = 256
_CONNECT_SECONDS = 1.0
_WRITE_SECONDS = 2.0
_ADDRESSES_MAX = 4
_RECONNECT_SECONDS = (0.05, 1.0)
_RECENTLY_REACHED_SECONDS = 5.0


class Peer:
    """Maintains the connection to one peer. While it is down, ``error`` gives the reason."""

    def __init__(self, own: LocalEndpoint, member: str) -> None:
        self.member = member
        self.address = own.config.address_of(member)
        self.connected = False
        self.error = "not connected yet"
        self.has_other_secret = False
        self._reached_at = -math.inf
        self._own = own
        self._channel: Channel | None = None
        self._announced = own.standing
        self._names = HostAddresses(fresh_seconds=0)
        self._queue: deque[bytes] = deque()
        self._parts: deque[bytes] = deque()
        self._transfer_id = 0
        self._arrived = asyncio.Event()

    @property
    def answers(self) -> bool:
        """Return whether a process is listening at the peer's address, even if it refuses this member."""
        return self.connected or boottime() - self._reached_at < _RECENTLY_REACHED_SECONDS

    @property
    def had_leader(self) -> bool:
        """Return whether the peer knew a leader when the current connection was opened."""
        return self._channel is not None and self._channel.standing.has_leader

    async def connect_once(self) -> None:
        with contextlib.suppress(PeerError, OSError, TimeoutError):
            (await self._connect()).abort()

    def send(self, message: Message) -> None:
        if not self.connected:
            return  # the message would be outdated by the time there is a connection
        if isinstance(message, InstallSnapshot):
            self._send_in_parts(message)
            return
        self.send_frame(b"\0" + encode(message))

    def send_frame(self, frame: bytes) -> bool:
        """Queue a frame, or return False if disconnected. The frame is lost if the connection breaks."""
        if not self.connected:
            return False
        if len(self._queue) >= _QUEUE_MAX:
            dropped = self._queue.popleft()
            if dropped.startswith(STANDING):
                self.reconnect()  # only a new handshake resends a dropped status announcement
        self._queue.append(frame)
        self._arrived.set()
        return True

    def keep_alive(self) -> None:
        """Repeat this member's status. Followers exchange nothing else, and TCP only detects a dead host
        while data is unacknowledged."""
        if not self._queue:
            self.announce(even_if_unchanged=True)

    def announce(self, *, even_if_unchanged: bool = False) -> None:
        """Send this member's status if it has changed, ahead of any message that depends on it."""
        standing = self._own.standing
        if self._channel is None or (standing == self._announced and not even_if_unchanged):
            return
        self.send_frame(STANDING + encode(standing))
        self._announced = standing

    def reconnect(self) -> None:
        if self._channel is not None:
            self._channel.abort()

    def _send_in_parts(self, message: InstallSnapshot) -> None:
        if self._parts:
            return  # a snapshot is already being sent
        data = encode(message)
        self._transfer_id += 1
        count = -(-len(data) // PART_BYTES)
        for number in range(count):
            part = data[number * PART_BYTES : (number + 1) * PART_BYTES]
            self._parts.append(b"\1" + encode((self._transfer_id, number, count, part)))
        self._arrived.set()

    async def run(self) -> None:
        """Send queued messages, reconnecting as needed, until cancelled."""
        backoff = Backoff(*_RECONNECT_SECONDS)
        await self._own.is_ready.wait()
        while True:
            try:
                channel = await self._connect()
            except Exception as error:  # an uncaught error would leave this link down permanently
                self._record_failure(error)
            else:
                backoff.reset()
                await self._run_connection(channel)
            await asyncio.sleep(backoff.next() * random.uniform(0.8, 1.2))  # noqa: S311  (only jitter)

    async def _connect(self) -> Channel:
        """Try each of the peer's addresses, and return the first connection that authenticates.

        The last known addresses are safe to use while the name does not resolve, since the peer must do that.
        """
        await self._names.look_up(host := self.address.host)
        addresses, name_error = self._names.known(host), self._names.errors.get(host, "")
        if not addresses:
            raise PeerError(name_error)
        failures: list[Exception] = []
        for address in addresses[:_ADDRESSES_MAX]:
            try:
                return await self._connect_with_any_secret(address)
            except (TimeoutError, PeerError, OSError) as error:
                failures.append(error)
        # A failed handshake is more informative than an unreachable address.
        failure = next((error for error in failures if isinstance(error, PeerError)), failures[-1])
        if name_error:
            kind = SecretMismatchError if isinstance(failure, SecretMismatchError) else PeerError
            raise kind(f"{name_error}; at its last known address: {_error_text(failure)}")
        raise failure

    async def _connect_with_any_secret(self, address: str) -> Channel:
        *first, last = self._own.credentials.clients
        for contexts in first:
            with contextlib.suppress(SecretMismatchError):
                return await self._connect_to(address, contexts)
        return await self._connect_to(address, last)

    async def _connect_to(self, address: str, contexts: Contexts) -> Channel:
        own = self._own
        connecting = asyncio.open_connection(address, self.address.port, limit=2 * FRAME_BYTES_MAX)
        seconds = _CONNECT_SECONDS + round_trips.allowance(2, address)
        tcp = TcpStream(*await wait_for(connecting, seconds, release=lambda pair: pair[1].transport.abort()))
        self._reached_at = boottime()
        try:
            _configure_socket(tcp.writer)
            seconds = HANDSHAKE_SECONDS + round_trips.allowance(4, address)
            self._announced = own.standing
            handshake = client_handshake(tcp, contexts, own.config, own.standing, self.member)
            channel = await wait_for(handshake, seconds)
            own.admit(channel)
            round_trips.measure(address, tcp.writer.get_extra_info("socket"))
        except BaseException:
            tcp.abort()
            raise
        return channel

    async def _run_connection(self, channel: Channel) -> None:
        self._queue.clear()
        self._parts.clear()
        self.connected, self.error, self._channel = True, "", channel
        self.has_other_secret = False
        self.announce()
        ended = asyncio.ensure_future(channel.read(0))  # the peer never sends on this connection
        sending = asyncio.ensure_future(self._send_loop(channel))
        try:
            await asyncio.wait({ended, sending}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self.connected, self._channel = False, None
            channel.abort()
            await cancel_and_wait((ended, sending))
        errors = (task.exception() for task in (ended, sending) if not task.cancelled())
        self._record_failure(next(filter(None, errors), PeerError("the connection was closed")))

    async def _send_loop(self, channel: Channel) -> None:
        while True:
            await self._arrived.wait()
            while self._queue or self._parts:
                while self._queue:
                    channel.write(self._queue.popleft())
                if self._parts:
                    channel.write(self._parts.popleft())
                await wait_for(channel.tcp.writer.drain(), _WRITE_SECONDS)
            self._arrived.clear()

    def _record_failure(self, error: BaseException) -> None:
        text = _error_text(error)
        if text != self.error:
            _log.info("raft: no connection", member=self.member, address=str(self.address), error=text)
        self.error = text
        self.has_other_secret = isinstance(error, SecretMismatchError)


def _error_text(error: BaseException) -> str:
    return str(error) or type(error).__name__


def _configure_socket(writer: asyncio.StreamWriter) -> None:
    """Set the TCP options, including a timeout for unacknowledged data to detect dead links sooner."""
    sock: socket.socket = writer.get_extra_info("socket")
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(_WRITE_SECONDS * 1000))
    writer.transport.set_write_buffer_limits(high=4 * PART_BYTES)
