"""An authenticated connection between two members. Messages go in one direction only.

The handshake: each side sends a greeting with a new X25519 key and 32 random bytes. With a secret, both
derive a key for each direction from the secret, the keys' shared value and both greetings. From then on every
frame is sealed with ChaCha20-Poly1305 under a nonce that counts frames. Without the secret nobody can read or
forge a frame, and none can be repeated, left out, or copied from another connection. Then each side sends its
id, the id of the member it wants to reach, and its `Standing`, by which the caller admits or refuses it. With
TLS the certificate must name that member's id or host.

Earlier releases send and accept only the list of members in place of the standing. A tag in the greeting's
random bytes, which they ignore, announces that a side understands more.

A frame is a length of four bytes and as many bytes. Longer messages are sent in parts.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import os
import ssl
import struct
from dataclasses import dataclass, field
from typing import Any

import msgpack
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from services.leadership.raft.admission import Standing
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import OtherSecretError, PeerError

__all__ = ["FRAME_BYTES_MAX", "Channel", "accept", "check_name", "greet"]

FRAME_BYTES_MAX = 1024 * 1024
_HANDSHAKE_FRAME_BYTES_MAX = 4096
_MAGIC = b"orchestray raft 1"
_TAG = b"standing"
_RANDOM_BYTES = 32


class _Seal:
    """One direction of a connection."""

    def __init__(self, key: bytes) -> None:
        self._cipher = ChaCha20Poly1305(key)
        self._count = 0

    def _nonce(self) -> bytes:
        self._count += 1
        return self._count.to_bytes(12, "big")

    def close(self, data: bytes) -> bytes:
        return self._cipher.encrypt(self._nonce(), data, None)

    def open(self, data: bytes) -> bytes:
        try:
            return self._cipher.decrypt(self._nonce(), data, None)
        except InvalidTag:
            raise OtherSecretError("it has another secret, or frames were modified in transit") from None


@dataclass(slots=True)
class Channel:
    """``member`` is the id of the other side, and ``standing`` what it has last announced."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    member: str = ""
    standing: Standing = field(default_factory=Standing)
    _sending: _Seal | None = None
    _receiving: _Seal | None = None

    def write(self, data: bytes) -> None:
        if self._sending is not None:
            data = self._sending.close(data)
        self.writer.write(struct.pack(">I", len(data)) + data)

    async def read(self, bytes_max: int = FRAME_BYTES_MAX) -> bytes:
        """The next frame. Raises PeerError if the connection ends or the frame is not valid."""
        try:
            (length,) = struct.unpack(">I", await self.reader.readexactly(4))
            if length > bytes_max:
                raise PeerError(f"a frame of {length} bytes, at most {bytes_max} are allowed")
            data = await self.reader.readexactly(length)
        except ssl.SSLError as error:
            raise PeerError(
                f"it ended TLS ({error.reason or error}): it accepts no certificate that is not signed by "
                "the authority in its RaftSSLCAFile"
            ) from error
        except (asyncio.IncompleteReadError, OSError) as error:
            raise PeerError("the connection ended") from error
        return data if self._receiving is None else self._receiving.open(data)

    def abort(self) -> None:
        self.writer.transport.abort()


async def greet(
    channel: Channel, config: RaftConfig, standing: Standing, member: str, secret: str | None
) -> None:
    """The handshake of the side that connected to ``member``. Raises PeerError."""
    own, theirs, private = await _greetings(channel)
    if secret is not None:
        there, back = _keys(secret, private, own, theirs, first=own)
        channel._sending, channel._receiving = _Seal(there), _Seal(back)
    channel.write(_identity(config, standing, member, theirs))
    try:
        identity = await channel.read(_HANDSHAKE_FRAME_BYTES_MAX)
    except PeerError as error:
        why = "it has another secret, or this node is not in its RaftNodes; its health and its log show which"
        if _is_tagged(theirs):
            why = "it has another secret, or does not accept this node's certificate or address"
        raise OtherSecretError(f"it closed the connection in the handshake ({error}): {why}") from error
    _identify(channel, config, identity)
    if channel.member != member:
        raise PeerError(f"its id is {channel.member!r}, which is not {member}")


async def accept(channel: Channel, config: RaftConfig, standing: Standing) -> None:
    """The handshake of the side that accepted the connection. Raises PeerError."""
    own, theirs, private = await _greetings(channel)
    frame = await channel.read(_HANDSHAKE_FRAME_BYTES_MAX)
    for number, secret in enumerate(config.secrets, start=1):
        try:
            if secret is not None:
                there, back = _keys(secret, private, own, theirs, first=theirs)
                channel._receiving, channel._sending = _Seal(there), _Seal(back)
            _identify(
                channel, config, frame if channel._receiving is None else channel._receiving.open(frame)
            )
            break
        except OtherSecretError:
            channel._receiving = channel._sending = None
            if number == len(config.secrets):
                raise
    channel.write(_identity(config, standing, channel.member, theirs))


def _is_tagged(greeting: bytes) -> bool:
    return greeting[-_RANDOM_BYTES:].startswith(_TAG)


async def _greetings(channel: Channel) -> tuple[bytes, bytes, X25519PrivateKey]:
    private = X25519PrivateKey.generate()
    own = _MAGIC + private.public_key().public_bytes_raw() + _TAG + os.urandom(_RANDOM_BYTES - len(_TAG))
    channel.write(own)
    theirs = await channel.read(_HANDSHAKE_FRAME_BYTES_MAX)
    if len(theirs) != len(own) or not theirs.startswith(_MAGIC):
        raise PeerError("the process there does not speak this version of raft")
    if theirs == own:
        raise PeerError("it sent this node's own greeting back")
    return own, theirs, private


def _keys(
    secret: str, private: X25519PrivateKey, own: bytes, theirs: bytes, *, first: bytes
) -> tuple[bytes, bytes]:
    """The keys for frames from the connecting side, and to it. ``first`` is that side's greeting."""
    public = X25519PublicKey.from_public_bytes(theirs[len(_MAGIC) : len(_MAGIC) + 32])
    try:
        shared = private.exchange(public)
    except ValueError as error:  # a point of low order
        raise PeerError("its key is not valid") from error
    transcript = hashlib.sha256(first + (theirs if first is own else own)).digest()
    root = hmac.new(secret.encode(), transcript + shared, hashlib.sha256).digest()
    there = hmac.new(root, b"from the dialler", hashlib.sha256).digest()
    return there, hmac.new(root, b"to the dialler", hashlib.sha256).digest()


def _identity(config: RaftConfig, standing: Standing, to: str, their_greeting: bytes) -> bytes:
    told = standing.to_wire() if _is_tagged(their_greeting) else sorted(standing.members)
    return bytes(msgpack.packb([config.node_id, to, told]))


def _identify(channel: Channel, config: RaftConfig, identity: bytes) -> None:
    try:
        member, to, told = msgpack.unpackb(identity)
        standing = Standing.from_wire(told)
        config.address_of(member)
    except (ValueError, TypeError, AttributeError, msgpack.UnpackException) as error:
        raise OtherSecretError("it has another secret, or did not send its id") from error
    if to != config.node_id:
        raise PeerError(f"{member} expects {to!r} here, but this is {config.node_id}: an address is wrong")
    if member == config.node_id:
        raise PeerError(f"it has this node's own id, {member}")
    if config.tls is not None:
        check_name(channel.writer.get_extra_info("peercert") or {}, config, member)
    channel.member, channel.standing = member, standing


def check_name(certificate: dict[str, Any], config: RaftConfig, member: str) -> None:
    """Raises PeerError unless the certificate names the member."""
    names = {name for _, name in certificate.get("subjectAltName", ())}
    host = config.address_of(member).host
    if not names & {member, host}:
        raise PeerError(
            f"the certificate of {member} names {', '.join(sorted(names)) or 'nobody'}: it must name "
            f"{member} or {host} among its alternative names"
        )
