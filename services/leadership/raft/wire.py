"""Encodes raft messages as msgpack arrays: a type number followed by the fields in order.

Decoding validates every field, and rejects wrong types as well as missing or extra fields.
"""

from __future__ import annotations

import math
import types
import typing
from dataclasses import fields
from functools import cache
from typing import Any

import msgpack

from services.leadership.consensus import messages
from services.leadership.consensus.messages import Entry, Message, Snapshot
from services.leadership.raft.errors import PeerError

STANDING = b"\4"
"""The frame type that announces a change in a member's status."""
COMMAND_BYTES_MAX = 512 * 1024
SNAPSHOT_BYTES_MAX = 256 * 1024 * 1024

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
    """Decode and validate a message. Raises PeerError if it is malformed."""
    try:
        number, *values = msgpack.unpackb(data, use_list=True, strict_map_key=True)
        kind: type[Any] = _KINDS[number]
        return typing.cast(Message, _from_list(kind, values))
    except (ValueError, TypeError, KeyError, msgpack.UnpackException) as error:
        raise PeerError(f"received a malformed message: {error!r}") from error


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
    return tuple(field.name for field in fields(getattr(messages, name)))


@cache
def _field_types(name: str) -> tuple[Any, ...]:
    kind = getattr(messages, name)
    hints = typing.get_type_hints(kind)
    return tuple(hints[field] for field in _field_names(name))


def _from_list(kind: type[Any], values: list[Any]) -> Any:
    expected = _field_types(kind.__name__)
    if len(values) != len(expected):
        raise ValueError(f"{kind.__name__} has the wrong number of fields ({len(values)})")
    return kind(*(_decode_field(hint, value) for hint, value in zip(expected, values, strict=True)))


def _decode_field(hint: Any, value: Any) -> Any:
    if hint is Snapshot:
        return _from_list(Snapshot, value)
    if typing.get_origin(hint) is tuple:
        return tuple(_from_list(Entry, entry) for entry in value)
    allowed = typing.get_args(hint) if typing.get_origin(hint) in (typing.Union, types.UnionType) else (hint,)
    if type(value) not in allowed:
        raise TypeError(f"expected {hint}, got {type(value).__name__}")
    if hint is float and not 0 <= value < math.inf:
        raise ValueError(f"expected a duration, got {value}")
    return value
