"""Encodes what raft members send to each other, as MessagePack."""

from __future__ import annotations

from typing import Any, cast

import msgspec

from services.leadership.consensus.messages import Message
from services.leadership.raft.errors import PeerError

STANDING = b"\4"
"""The frame type that announces a change in a member's status."""
COMMAND_BYTES_MAX = 512 * 1024
SNAPSHOT_BYTES_MAX = 256 * 1024 * 1024

encode = msgspec.msgpack.encode
_MESSAGES: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(Message)


def decode(data: bytes) -> Message:
    """Decode and validate a message. Raises PeerError if it is malformed."""
    try:
        return cast(Message, _MESSAGES.decode(data))
    except ValueError as error:
        raise PeerError(f"received a malformed message: {error}") from error


def decode_as[T](kind: type[T], data: bytes, what: str) -> T:
    """Decode and validate any other value. Raises PeerError if it is malformed."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except ValueError as error:
        raise PeerError(f"received a malformed {what}: {error}") from error
