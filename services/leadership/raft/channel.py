"""An authenticated, one-way connection between two members.

The handshake starts with a greeting from each side, containing a fresh X25519 key and 32 random bytes. If a
secret is configured, both sides derive one key per direction from the secret, the X25519 shared value and
both greetings. All later frames are encrypted with ChaCha20-Poly1305, with a frame counter as the nonce.
Without the secret, frames cannot be read, forged, replayed, dropped or copied from another connection. Each
side then sends its own id, the id that it expects of the peer, and its `AnnouncedStatus`, which the caller
uses to admit or refuse the peer. With TLS, a member's certificate must name its id or host.

Earlier releases exchange only the member list instead of the `AnnouncedStatus`. Later releases identify
themselves with a tag in the greeting's random bytes, which earlier releases ignore.

A frame is a four-byte length followed by the payload. Long messages are split into several frames.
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

from services.leadership.raft.admission import AnnouncedStatus
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import PeerError, SecretMismatchError

FRAME_BYTES_MAX = 1024 * 1024
_HANDSHAKE_FRAME_BYTES_MAX = 4096
_MAGIC = b"orchestray raft 1"
_TAG = b"standing"
_RANDOM_BYTES = 32


class _FrameCipher:
    def __init__(self, key: bytes) -> None:
        self._cipher = ChaCha20Poly1305(key)
        self._count = 0

    def _nonce(self) -> bytes:
        self._count += 1
        return self._count.to_bytes(12, "big")

    def encrypt(self, data: bytes) -> bytes:
        return self._cipher.encrypt(self._nonce(), data, None)

    def decrypt(self, data: bytes) -> bytes:
        try:
            return self._cipher.decrypt(self._nonce(), data, None)
        except InvalidTag:
            raise SecretMismatchError(
                "the peer has another secret, or data was modified in transit"
            ) from None


@dataclass(slots=True)
class Channel:
    """A framed connection to the peer ``member``. ``standing`` is the peer's latest announced status."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    member: str = ""
    standing: AnnouncedStatus = field(default_factory=AnnouncedStatus)
    _sending: _FrameCipher | None = None
    _receiving: _FrameCipher | None = None

    def write(self, data: bytes) -> None:
        if self._sending is not None:
            data = self._sending.encrypt(data)
        self.writer.write(struct.pack(">I", len(data)) + data)

    async def read(self, bytes_max: int = FRAME_BYTES_MAX) -> bytes:
        """Read the next frame. Raises PeerError if the connection closes or the frame is invalid."""
        try:
            (length,) = struct.unpack(">I", await self.reader.readexactly(4))
            if length > bytes_max:
                raise PeerError(f"received a frame of {length} bytes, but at most {bytes_max} are allowed")
            data = await self.reader.readexactly(length)
        except ssl.SSLError as error:
            raise PeerError(
                f"the peer closed the TLS session ({error.reason or error}): it accepts only certificates "
                "signed by the authority in its RaftSSLCAFile"
            ) from error
        except (asyncio.IncompleteReadError, OSError) as error:
            raise PeerError("the connection was closed") from error
        return data if self._receiving is None else self._receiving.decrypt(data)

    def abort(self) -> None:
        self.writer.transport.abort()


async def client_handshake(
    channel: Channel, config: RaftConfig, standing: AnnouncedStatus, member: str, secret: str | None
) -> None:
    """Perform the client side of the handshake with ``member``. Raises PeerError."""
    own, theirs, private = await _exchange_greetings(channel)
    if secret is not None:
        client_key, server_key = _derive_keys(secret, private, own, theirs, first=own)
        channel._sending, channel._receiving = _FrameCipher(client_key), _FrameCipher(server_key)
    channel.write(_encode_identity(config, standing, member, theirs))
    try:
        identity = await channel.read(_HANDSHAKE_FRAME_BYTES_MAX)
    except PeerError as error:
        why = "it has another secret, or this node is not in its RaftNodes; check its health status and log"
        if _is_tagged(theirs):
            why = "it has another secret, or does not accept this node's certificate or address"
        raise SecretMismatchError(f"the peer aborted the handshake ({error}): {why}") from error
    _verify_identity(channel, config, identity)
    if channel.member != member:
        raise PeerError(f"the peer identified itself as {channel.member!r} instead of {member}")


async def server_handshake(channel: Channel, config: RaftConfig, standing: AnnouncedStatus) -> None:
    """Perform the server side of the handshake. Raises PeerError."""
    own, theirs, private = await _exchange_greetings(channel)
    frame = await channel.read(_HANDSHAKE_FRAME_BYTES_MAX)
    for number, secret in enumerate(config.secrets, start=1):
        try:
            if secret is not None:
                client_key, server_key = _derive_keys(secret, private, own, theirs, first=theirs)
                channel._receiving, channel._sending = _FrameCipher(client_key), _FrameCipher(server_key)
            _verify_identity(
                channel, config, frame if channel._receiving is None else channel._receiving.decrypt(frame)
            )
            break
        except SecretMismatchError:
            channel._receiving = channel._sending = None
            if number == len(config.secrets):
                raise
    channel.write(_encode_identity(config, standing, channel.member, theirs))


def _is_tagged(greeting: bytes) -> bool:
    return greeting[-_RANDOM_BYTES:].startswith(_TAG)


async def _exchange_greetings(channel: Channel) -> tuple[bytes, bytes, X25519PrivateKey]:
    private = X25519PrivateKey.generate()
    own = _MAGIC + private.public_key().public_bytes_raw() + _TAG + os.urandom(_RANDOM_BYTES - len(_TAG))
    channel.write(own)
    theirs = await channel.read(_HANDSHAKE_FRAME_BYTES_MAX)
    if len(theirs) != len(own) or not theirs.startswith(_MAGIC):
        raise PeerError("the peer does not support this version of the raft protocol")
    if theirs == own:
        raise PeerError("the peer echoed this node's own greeting")
    return own, theirs, private


def _derive_keys(
    secret: str, private: X25519PrivateKey, own: bytes, theirs: bytes, *, first: bytes
) -> tuple[bytes, bytes]:
    """Derive the client's and the server's sending keys. ``first`` is the client's greeting."""
    public = X25519PublicKey.from_public_bytes(theirs[len(_MAGIC) : len(_MAGIC) + 32])
    try:
        shared = private.exchange(public)
    except ValueError as error:  # a low-order point
        raise PeerError("the peer's public key is invalid") from error
    transcript = hashlib.sha256(first + (theirs if first is own else own)).digest()
    root = hmac.new(secret.encode(), transcript + shared, hashlib.sha256).digest()
    client_key = hmac.new(root, b"from the dialler", hashlib.sha256).digest()
    return client_key, hmac.new(root, b"to the dialler", hashlib.sha256).digest()


def _encode_identity(config: RaftConfig, standing: AnnouncedStatus, to: str, their_greeting: bytes) -> bytes:
    announced = standing.to_wire() if _is_tagged(their_greeting) else sorted(standing.members)
    return bytes(msgpack.packb([config.node_id, to, announced]))


def _verify_identity(channel: Channel, config: RaftConfig, identity: bytes) -> None:
    try:
        member, to, announced = msgpack.unpackb(identity)
        standing = AnnouncedStatus.from_wire(announced)
        config.address_of(member)
    except (ValueError, TypeError, AttributeError, msgpack.UnpackException) as error:
        raise SecretMismatchError("the peer has another secret, or did not send its id") from error
    if to != config.node_id:
        raise PeerError(f"{member} tried to reach {to!r}, but reached {config.node_id}: an address is wrong")
    if member == config.node_id:
        raise PeerError(f"the peer uses the same id as this node, {member}")
    if config.tls is not None:
        check_certificate_name(channel.writer.get_extra_info("peercert") or {}, config, member)
    channel.member, channel.standing = member, standing


def check_certificate_name(certificate: dict[str, Any], config: RaftConfig, member: str) -> None:
    """Raise PeerError unless the certificate names the member's id or host."""
    names = {name for _, name in certificate.get("subjectAltName", ())}
    host = config.address_of(member).host
    if not names & {member, host}:
        raise PeerError(
            f"the certificate of {member} is issued for {', '.join(sorted(names)) or 'no host'}: its subject "
            f"alternative names must include {member} or {host}"
        )
