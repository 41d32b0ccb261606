"""Encodes and decodes individual values in the JSON of the API.

A codec can encode a value either as an object for ``json`` or directly as JSON text. The text form is faster
for lists of a thousand servers with a hundred fields each. A test checks that the two forms agree.

Decoding checks types strictly and reports the expected type. The caller decides which fields are optional.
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

ZERO_TIME = "0001-01-01T00:00:00Z"
"""The zero value of Go's time type, which means that the time is not set."""


class MismatchError(ValueError):
    """A JSON value has the wrong type. ``path`` locates the error (``.Port``), or is "" at the top level."""

    def __init__(self, expected: str, value: object, path: str = "") -> None:
        super().__init__(expected, value, path)
        self.expected, self.value, self.path = expected, value, path


@dataclass(frozen=True, slots=True)
class Codec:
    """The functions that encode and decode values of one type. ``decode`` raises MismatchError."""

    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]
    type: Any
    """The type of the encoded value."""
    text: Callable[[Any], str]
    """Encodes a value directly as JSON text."""


def dumps(value: Any) -> str:
    """Return compact JSON like orchestrator's, with keys unsorted and ``<``, ``>`` and ``&`` escaped."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
    return text.translate(_ESCAPES)  # these characters can only occur inside strings


_ESCAPES = {ord(char): f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"}


def _long_text_json(text: str) -> str:
    return encode_basestring(text).translate(_ESCAPES) if text else '""'


_text_json = lru_cache(maxsize=16_384)(_long_text_json)
"""A cached encoder for short strings that many servers share."""


def key_to_wire(key: InstanceKey) -> json_types.Key:
    return {"Hostname": key.hostname, "Port": key.port}


def _decode_str(value: Any) -> str:
    if not isinstance(value, str):
        raise MismatchError("a string", value)
    return value


def _decode_int(value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise MismatchError("an integer", value)
    return value


def _decode_float(value: Any) -> float:
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise MismatchError("a number", value)
    return float(value)


def _decode_bool(value: Any) -> bool:
    if not isinstance(value, bool):
        raise MismatchError("true or false", value)
    return value


def _get_member(value: Mapping[str, Any], name: str, read: Callable[[Any], Any], default: Any) -> Any:
    inner = value.get(name)
    try:
        return default if inner is None else read(inner)
    except MismatchError as error:
        raise MismatchError(error.expected, error.value, f".{name}{error.path}") from None


def _require_object(value: Any, form: str) -> Mapping[str, Any]:
    if not isinstance(value, dict):
        raise MismatchError(form, value)
    return value


def _decode_key(value: Any) -> InstanceKey:
    members = _require_object(value, 'an object {"Hostname":…,"Port":…}')
    port = _get_member(members, "Port", _decode_int, 0)
    if not 0 <= port <= 65535:
        raise MismatchError("a port between 0 and 65535", port, ".Port")
    return InstanceKey(_get_member(members, "Hostname", _decode_str, ""), port)


def _decode_keys(value: Any) -> tuple[InstanceKey, ...]:
    if not isinstance(value, list):
        raise MismatchError("a list", value)
    keys = []
    for index, item in enumerate(value):
        try:
            keys.append(_decode_key(item))
        except MismatchError as error:
            raise MismatchError(error.expected, error.value, f"[{index}]{error.path}") from None
    return tuple(sorted(keys))


def _coordinates_codec(is_relay: bool) -> Codec:
    log_type = int(is_relay)

    def read(value: Any) -> BinlogCoordinates:
        members = _require_object(value, 'an object {"LogFile":…,"LogPos":…,"Type":…}')
        log_file = _get_member(members, "LogFile", _decode_str, "")
        # Empty coordinates must compare equal, whether they refer to a binary log or a relay log.
        return BinlogCoordinates(
            log_file, _get_member(members, "LogPos", _decode_int, 0), is_relay and log_file != ""
        )

    def write(coords: BinlogCoordinates) -> dict[str, Any]:
        return {"LogFile": coords.log_file, "LogPos": coords.log_pos, "Type": log_type}

    def text(coords: BinlogCoordinates) -> str:
        return f'{{"LogFile":{_text_json(coords.log_file)},"LogPos":{coords.log_pos},"Type":{log_type}}}'

    return Codec(write, read, json_types.BinlogCoordinates, text)


def _nullable_codec(member: str, zero: Any, read_member: Callable[[Any], Any], kind: Any) -> Codec:
    """Build a codec for a nullable value such as ``{"Int64":5,"Valid":true}``. It also reads bare values."""

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return read_member(value)
        inner = _get_member(value, member, read_member, zero)
        return inner if _get_member(value, "Valid", _decode_bool, False) else None

    def write(value: Any) -> dict[str, Any]:
        return {member: zero if value is None else value, "Valid": value is not None}

    return Codec(write, read, kind, lru_cache(maxsize=1024)(lambda value: dumps(write(value))))


def _identity(value: Any) -> Any:
    return value


def unsupported_decode(_value: object) -> object:
    """Raise AssertionError. Codecs for output-only fields use this function as their ``decode``."""
    raise AssertionError("there is no decoder for this field")


_ISO_TIME = re.compile(r"(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)Z")
_MYSQL_TIME = re.compile(r"(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)")


def _to_mysql_time(time: str) -> str:
    return _ISO_TIME.sub(r"\1 \2", time)


def _to_iso_time(value: Any) -> str:
    return _MYSQL_TIME.sub(r"\1T\2Z", _decode_str(value))


def _key_json(key: InstanceKey) -> str:
    return f'{{"Hostname":{_text_json(key.hostname)},"Port":{key.port}}}'


TEXT = Codec(_identity, _decode_str, str, _text_json)
LONG_TEXT = Codec(_identity, _decode_str, str, _long_text_json)
COMPUTED_TIME = Codec(_to_mysql_time, _to_iso_time, str, lambda time: _text_json(_to_mysql_time(time)))
"""A timestamp that orchestrator's backend computes, such as a downtime's end. It has no ``T`` or ``Z``."""
STORED_TIME = Codec(_identity, _to_iso_time, str, _long_text_json)
"""A timestamp that orchestrator returns as stored. With a MySQL backend, it also has no ``T`` or ``Z`` (see
``api.replies.times_of_mysql``)."""
WHOLE = Codec(_identity, _decode_int, int, str)
NUMBER = Codec(_identity, _decode_float, float, repr)
FLAG = Codec(_identity, _decode_bool, bool, {True: "true", False: "false"}.__getitem__)
QUOTED = Codec(
    quote,
    lambda value: unquote(_decode_str(value)),
    str,
    lambda text: _long_text_json(quote(text)) if text else '""',
)
TEXTS = Codec(list, unsupported_decode, list[str], lru_cache(maxsize=1024)(lambda texts: dumps(list(texts))))
NOTHING = Codec(_identity, unsupported_decode, json_types.Nothing, dumps)
KEY = Codec(key_to_wire, _decode_key, json_types.Key, _key_json)
KEYS = Codec(
    lambda keys: [key_to_wire(key) for key in sorted(keys)],
    _decode_keys,
    list[json_types.Key],
    lambda keys: f"[{','.join(map(_key_json, sorted(keys)))}]",
)
COORDINATES = _coordinates_codec(is_relay=False)
RELAY_COORDINATES = _coordinates_codec(is_relay=True)
NULLABLE_WHOLE = _nullable_codec("Int64", 0, _decode_int, json_types.NullInt64)
NULLABLE_FLAG = _nullable_codec("Bool", False, _decode_bool, json_types.NullBool)
