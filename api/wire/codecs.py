"""How single values are written in the JSON of the API, and read back.

A codec writes a value in two ways: as a value for ``json``, and as its JSON text. The texts are for lists of
a thousand servers with a hundred fields each; a test checks that both are the same.

Decoding is strict about types and reports what was expected; the reader of a whole object decides which
fields may be missing.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any

from api.wire import json_types
from api.wire.go_quoting import quote, unquote
from services.model.coordinates import BinlogCoordinates
from services.model.keys import InstanceKey

__all__ = [
    "COMPUTED_TIME",
    "COORDINATES",
    "FLAG",
    "KEY",
    "KEYS",
    "LONG_TEXT",
    "NOTHING",
    "NULLABLE_FLAG",
    "NULLABLE_WHOLE",
    "NUMBER",
    "QUOTED",
    "RELAY_COORDINATES",
    "STORED_TIME",
    "TEXT",
    "TEXTS",
    "WHOLE",
    "ZERO_TIME",
    "Codec",
    "MismatchError",
    "dumps",
    "key_to_wire",
    "not_decoded",
]


ZERO_TIME = "0001-01-01T00:00:00Z"
"""Go's zero value: there is no such time."""


class MismatchError(ValueError):
    """A JSON value of the wrong type. ``path`` is the place inside the value, ``.Port``; "" for all of it."""

    def __init__(self, expected: str, value: object, path: str = "") -> None:
        super().__init__(expected, value, path)
        self.expected, self.value, self.path = expected, value, path


@dataclass(frozen=True, slots=True)
class Codec:
    """How values of one type are written, as value and as text, and read. ``decode`` raises MismatchError."""

    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]
    type: Any
    """The type of the encoded value."""
    text: Callable[[Any], str]
    """The JSON text of the encoded value."""


def dumps(value: Any) -> str:
    """Compact JSON as orchestrator writes it: in the given order, ``<``, ``>`` and ``&`` escaped."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
    return text.translate(_ESCAPES)  # none of these occurs outside of strings


_ESCAPES = {ord(char): f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"}


def _long_text_json(text: str) -> str:
    return encode_basestring(text).translate(_ESCAPES) if text else '""'


_text_json = lru_cache(maxsize=16_384)(_long_text_json)
"""For short texts that many servers share."""


def key_to_wire(key: InstanceKey) -> json_types.Key:
    return {"Hostname": key.hostname, "Port": key.port}


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise MismatchError("a text", value)
    return value


def _whole(value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise MismatchError("a whole number", value)
    return value


def _number(value: Any) -> float:
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise MismatchError("a number", value)
    return float(value)


def _flag(value: Any) -> bool:
    if not isinstance(value, bool):
        raise MismatchError("true or false", value)
    return value


def _member(value: Mapping[str, Any], name: str, read: Callable[[Any], Any], default: Any) -> Any:
    inner = value.get(name)
    try:
        return default if inner is None else read(inner)
    except MismatchError as error:
        raise MismatchError(error.expected, error.value, f".{name}{error.path}") from None


def _object(value: Any, form: str) -> Mapping[str, Any]:
    if not isinstance(value, dict):
        raise MismatchError(form, value)
    return value


def _key(value: Any) -> InstanceKey:
    members = _object(value, 'an object {"Hostname":…,"Port":…}')
    port = _member(members, "Port", _whole, 0)
    if not 0 <= port <= 65535:
        raise MismatchError("a port within 0..65535", port, ".Port")
    return InstanceKey(_member(members, "Hostname", _text, ""), port)


def _keys(value: Any) -> tuple[InstanceKey, ...]:
    if not isinstance(value, list):
        raise MismatchError("a list", value)
    found = []
    for index, item in enumerate(value):
        try:
            found.append(_key(item))
        except MismatchError as error:
            raise MismatchError(error.expected, error.value, f"[{index}]{error.path}") from None
    return tuple(sorted(found))


def _coordinates(is_relay: bool) -> Codec:
    log_type = int(is_relay)

    def read(value: Any) -> BinlogCoordinates:
        members = _object(value, 'an object {"LogFile":…,"LogPos":…,"Type":…}')
        log_file = _member(members, "LogFile", _text, "")
        # Absent coordinates are equal, whichever log they would be of.
        return BinlogCoordinates(log_file, _member(members, "LogPos", _whole, 0), is_relay and log_file != "")

    def write(place: BinlogCoordinates) -> dict[str, Any]:
        return {"LogFile": place.log_file, "LogPos": place.log_pos, "Type": log_type}

    def text(place: BinlogCoordinates) -> str:
        return f'{{"LogFile":{_text_json(place.log_file)},"LogPos":{place.log_pos},"Type":{log_type}}}'

    return Codec(write, read, json_types.BinlogCoordinates, text)


def _nullable(member: str, zero: Any, read_member: Callable[[Any], Any], kind: Any) -> Codec:
    """``{"Int64":5,"Valid":true}``; read also from the bare value."""

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return read_member(value)
        inner = _member(value, member, read_member, zero)
        return inner if _member(value, "Valid", _flag, False) else None

    def write(value: Any) -> dict[str, Any]:
        return {member: zero if value is None else value, "Valid": value is not None}

    return Codec(write, read, kind, lru_cache(maxsize=1024)(lambda value: dumps(write(value))))


def _same(value: Any) -> Any:
    return value


def not_decoded(_value: object) -> object:
    """For `Codec.decode` of what is only written."""
    raise AssertionError("there is no decoder for this field")


_STORED_TIME = re.compile(r"(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)Z")
_SHOWN_TIME = re.compile(r"(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)")


def _as_computed(time: str) -> str:
    return _STORED_TIME.sub(r"\1 \2", time)


def _as_stored(value: Any) -> str:
    return _SHOWN_TIME.sub(r"\1T\2Z", _text(value))


def _key_json(key: InstanceKey) -> str:
    return f'{{"Hostname":{_text_json(key.hostname)},"Port":{key.port}}}'


TEXT = Codec(_same, _text, str, _text_json)
LONG_TEXT = Codec(_same, _text, str, _long_text_json)
COMPUTED_TIME = Codec(_as_computed, _as_stored, str, lambda time: _text_json(_as_computed(time)))
"""A time that orchestrator's backend computes, such as the end of a downtime: without ``T`` and ``Z``."""
STORED_TIME = Codec(_same, _as_stored, str, _long_text_json)
"""A time that it reads as stored; with a MySQL backend without ``T`` and ``Z`` too
(``api.replies.times_of_mysql``)."""
WHOLE = Codec(_same, _whole, int, str)
NUMBER = Codec(_same, _number, float, repr)
FLAG = Codec(_same, _flag, bool, {True: "true", False: "false"}.__getitem__)
QUOTED = Codec(
    quote,
    lambda value: unquote(_text(value)),
    str,
    lambda text: _long_text_json(quote(text)) if text else '""',
)
TEXTS = Codec(list, not_decoded, list[str], lru_cache(maxsize=1024)(lambda texts: dumps(list(texts))))
NOTHING = Codec(_same, not_decoded, json_types.Nothing, dumps)
KEY = Codec(key_to_wire, _key, json_types.Key, _key_json)
KEYS = Codec(
    lambda keys: [key_to_wire(key) for key in sorted(keys)],
    _keys,
    list[json_types.Key],
    lambda keys: f"[{','.join(map(_key_json, sorted(keys)))}]",
)
COORDINATES = _coordinates(is_relay=False)
RELAY_COORDINATES = _coordinates(is_relay=True)
NULLABLE_WHOLE = _nullable("Int64", 0, _whole, json_types.NullInt64)
NULLABLE_FLAG = _nullable("Bool", False, _flag, json_types.NullBool)
