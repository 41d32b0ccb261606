"""Maintains the full mesh of connections between members, and updates it when the member list changes. A
member sends on the connections that it opened, and receives on those that it accepted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from services.host.tasks import cancel_and_wait
from services.leadership.consensus.learners import may_handle
from services.leadership.consensus.messages import Message
from services.leadership.raft.admission import AnnouncedStatus
from services.leadership.raft.channel import Channel
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import PeerError
from services.leadership.raft.listener import Listener
from services.leadership.raft.member_queries import QUERY, REPLY, MemberQueries, QueryHandler, refuse_queries
from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.peer import PART_BYTES, Peer
from services.leadership.raft.wire import SNAPSHOT_BYTES_MAX, STANDING, decode, decode_as

_LINGER_SECONDS = 1.0
"""The minimum time that a removed member stays connected, so that it receives the reply to its request."""

Receive = Callable[[str, Message], None]


@dataclass(slots=True)
class _PartialMessage:
    transfer_id: int = 0
    data: bytearray | None = None
    next: int = 0


class Peers:
    """Manages all connections of one member. ``receive`` is called in the event loop for each message, and
    ``answer`` handles queries from other members.

    ``members`` also includes admitted peers that joined the cluster while this member was down.
    """

    def __init__(self, own: LocalEndpoint, receive: Receive, answer: QueryHandler = refuse_queries) -> None:
        self.members: dict[str, Peer] = {}
        self.queries = MemberQueries(self._send_frame, answer)
        self._own, self._receive = own, receive
        self._listener = Listener(own, self._receive_from)
        self._connecting: dict[str, asyncio.Task[None]] = {}
        self._closing: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start listening and connecting. Raises RaftConfigurationError for a bad address or TLS file."""
        await self._own.use_credentials(self._own.config)
        await self._listener.start()
        self._closing = asyncio.ensure_future(self._maintain_connections())
        self._connect_required_peers()

    async def stop(self) -> None:
        closing, self._closing = self._closing, None
        await cancel_and_wait(filter(None, (closing, *self._connecting.values())))
        await self._listener.stop()
        await self.queries.stop()

    def stand(self, standing: AnnouncedStatus) -> None:
        """Announce this member's status, and connect to the members that it lists."""
        self._own.is_ready.set()
        if standing != self._own.standing:
            self._own.standing = standing
            self._connect_required_peers()
            for peer in self.members.values():
                peer.announce()

    async def use_credentials(self, config: RaftConfig) -> None:
        """Reopen all connections if the credentials have changed. Raises RaftConfigurationError."""
        if await self._own.use_credentials(config):
            for peer in self.members.values():
                peer.reconnect()
            for channel in self._listener.channels.values():
                channel.abort()

    def send(self, member: str, message: Message) -> None:
        if member in self.members:
            self.members[member].send(message)

    def _send_frame(self, member: str, frame: bytes) -> bool:
        return member in self.members and self.members[member].send_frame(frame)

    def announced_status(self, member: str) -> AnnouncedStatus | None:
        """Return a peer's announced status, or None if there is no admitted connection from that peer."""
        channel = self._listener.channels.get(member)
        return None if channel is None or self._own.refusal(channel) else channel.standing

    def can_receive_from(self, member: str) -> bool:
        return self.announced_status(member) is not None

    @property
    def has_secret_mismatch(self) -> bool:
        """Return whether a connection in either direction has failed because the secrets differ."""
        return self._listener.has_refused_secret or any(
            peer.has_other_secret for peer in self.members.values()
        )

    @property
    def refused(self) -> tuple[str, ...]:
        """Return a message with the reason for each recently refused connection."""
        return self._listener.refused

    @property
    def mismatched_member_lists(self) -> dict[str, frozenset[str]]:
        """Return the connected peers whose member list differs from the local one, with their lists."""
        own = self._own.standing.members
        standings = {name: self.announced_status(name) for name in self._listener.channels}
        return {
            name: status.members for name, status in standings.items() if status and status.members != own
        }

    def _required_peers(self) -> set[str]:
        admitted = filter(self.can_receive_from, self._listener.channels)
        config, members = self._own.config, self._own.standing.members
        possible_rivals = config.members if members == {config.node_id} else ()
        return {*members, *admitted, *possible_rivals} - {config.node_id}

    def _connect_required_peers(self) -> None:
        for member in self._required_peers() - self.members.keys() if self._closing is not None else ():
            self.members[member] = Peer(self._own, member)
            self._connecting[member] = asyncio.ensure_future(self.members[member].run())

    async def _maintain_connections(self) -> None:
        """Test the outgoing connections once a second, and close those that are no longer needed."""
        unwanted: set[str] = set()
        while True:
            await asyncio.sleep(_LINGER_SECONDS)
            for peer in self.members.values():
                peer.keep_alive()
            channels = self._listener.channels
            refused = {name for name in channels if not self.can_receive_from(name)}
            before, unwanted = unwanted, (self.members.keys() - self._required_peers()) | refused
            for member in before & refused:
                channels[member].abort()
            gone = before & self.members.keys() - self._required_peers()
            for member in gone:
                del self.members[member]
            await cancel_and_wait([self._connecting.pop(member) for member in gone])

    async def _receive_from(self, channel: Channel) -> None:
        parts = _PartialMessage()
        self._connect_required_peers()
        while True:
            frame = await channel.read()
            kind, data = frame[:1], frame[1:]
            if kind in (QUERY, REPLY):
                self.queries.received(channel.member, kind, data)
            elif kind == STANDING:
                channel.standing = decode_as(AnnouncedStatus, data, "status announcement")
            elif kind not in (b"\0", b"\1"):
                raise PeerError(f"received a frame of unknown type {kind!r}")
            elif (whole := data if kind == b"\0" else _reassemble(parts, data)) is not None:
                self._deliver(channel, decode(whole))

    def _deliver(self, channel: Channel, message: Message) -> None:
        is_admitted = not self._own.refusal(channel)
        if is_admitted and may_handle(message, self._own.standing.members, channel.standing.members):
            self._receive(channel.member, message)


def _reassemble(parts: _PartialMessage, data: bytes) -> bytes | None:
    """Add a part, and return the message once it is complete. Parts must arrive in order, or restart at 0."""
    transfer_id, number, count, part = decode_as(tuple[int, int, int, bytes], data, "message part")
    fits = 0 <= number < count and count * PART_BYTES <= 2 * SNAPSHOT_BYTES_MAX
    if number == 0:
        parts.transfer_id, parts.data, parts.next = transfer_id, bytearray(), 0
    if not fits or parts.data is None or transfer_id != parts.transfer_id or number != parts.next:
        raise PeerError("received a message part out of sequence")
    parts.data += part
    parts.next += 1
    if parts.next < count:
        return None
    whole, parts.data = bytes(parts.data), None
    return whole
