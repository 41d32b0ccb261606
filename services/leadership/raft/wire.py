"""The encoding of messages between members: msgpack, a number for the kind, then the fields in order.

Received messages are checked field by field: a value of another type, or a missing or additional one, is an
error.
"""

from __future__ import annotations

import math
import struct
import types
import typing
from dataclasses import fields
from functools import cache
from typing import Any

import msgpack

from services.leadership.consensus import messages
from services.leadership.consensus.messages import Entry, Message, Snapshot
from services.leadership.raft.errors import PeerError
from services.leadership.raft.member_queries import REPLY

__all__ = [
    "COMMAND_BYTES_MAX",
    "SNAPSHOT_BYTES_MAX",
    "STANDING",
    "decode",
    "encode",
    "extension_frame",
    "extension_in",
]

STANDING = b"\4"
"""The kind of frame that announces a member's new standing."""
COMMAND_BYTES_MAX = 512 * 1024
SNAPSHOT_BYTES_MAX = 256 * 1024 * 1024

_EXTENSION = struct.Struct(">d")
_EXTENSION_PREFIX = REPLY + bytes(msgpack.packb([-1, bytes(_EXTENSION.size)]))[: -_EXTENSION.size]

_KINDS: dict[int, type[Message]] = {
    1: messages.RequestVote,
    2: messages.RequestVoteReply,
    3: messages.AppendEntries,
    4: messages.AppendReply,
    5: messages.InstallSnapshot,
    6: messages.TimeoutNow,
    7: messages.Inquiry,
    8: messages.InquiryReply,
}
_NUMBERS = {kind: number for number, kind in _KINDS.items()}


def encode(message: Message) -> bytes:
    return typing.cast(bytes, msgpack.packb([_NUMBERS[type(message)], *_to_list(message)]))


def decode(data: bytes) -> Message:
    """Raises PeerError."""
    try:
        number, *values = msgpack.unpackb(data, use_list=True, strict_map_key=True)
        kind: type[Any] = _KINDS[number]
        return typing.cast(Message, _from_list(kind, values))
    except (ValueError, TypeError, KeyError, msgpack.UnpackException) as error:
        raise PeerError(f"a malformed message: {error!r}") from error


def extension_frame(seconds: float) -> bytes:
    """Precedes a message that has an ``extension``. Earlier releases reject additional fields, but ignore
    this frame as a reply to no query; so they grant no extension, and can be upgraded one at a time."""
    return _EXTENSION_PREFIX + _EXTENSION.pack(seconds)


def extension_in(frame: bytes) -> float:
    """Zero for any other frame."""
    if len(frame) != len(_EXTENSION_PREFIX) + _EXTENSION.size or not frame.startswith(_EXTENSION_PREFIX):
        return 0.0
    seconds: float = _EXTENSION.unpack_from(frame, len(_EXTENSION_PREFIX))[0]
    return seconds if 0 < seconds < math.inf else 0.0


def _to_list(value: Any) -> list[Any]:
    flat: list[Any] = []
    for name in _field_names(type(value).__name__):
        item = getattr(value, name)
        if isinstance(item, tuple):
            item = [_to_list(entry) for entry in item]
        elif isinstance(item, Snapshot):
            item = _to_list(item)
        flat.append(item)
    return flat


@cache
def _field_names(name: str) -> tuple[str, ...]:
    return tuple(each.name for each in fields(getattr(messages, name)) if each.name != "extension")


@cache
def _types(name: str) -> tuple[Any, ...]:
    kind = getattr(messages, name)
    hints = typing.get_type_hints(kind)
    return tuple(hints[each] for each in _field_names(name))


def _from_list(kind: type[Any], values: list[Any]) -> Any:
    expected = _types(kind.__name__)
    if len(values) != len(expected):
        raise ValueError(f"{kind.__name__} with {len(values)} fields")
    return kind(*(_checked(hint, value) for hint, value in zip(expected, values, strict=True)))


def _checked(hint: Any, value: Any) -> Any:
    if hint is Snapshot:
        return _from_list(Snapshot, value)
    if typing.get_origin(hint) is tuple:
        return tuple(_from_list(Entry, entry) for entry in value)
    allowed = typing.get_args(hint) if typing.get_origin(hint) in (typing.Union, types.UnionType) else (hint,)
    if type(value) not in allowed:
        raise TypeError(f"{type(value).__name__} where {hint} is expected")
    return value
