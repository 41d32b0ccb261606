"""Encodes store method calls as JSON for the raft log: ``{"op": "clusters.promote", "args": {…}}``."""

from __future__ import annotations

import inspect
import json
import types
import typing
from collections.abc import Iterable, Sequence
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum
from functools import cache
from typing import Any

from services.leadership.replicated_store.agreed_changes import OPERATIONS, Operation
from services.model.records.durability_record import NO_RECORD, DurabilityRecord

_SCALAR_TYPES = (str, int, float, bool, type(None))


def to_json_value(value: Any) -> Any:
    """Convert an argument to JSON data.

    Fields with default values are omitted, so adding a field requires no change here.
    """
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, _SCALAR_TYPES):
        return value
    if isinstance(value, DurabilityRecord):
        stored, defaults = value.stored_fields(), NO_RECORD.stored_fields()
        return {name: to_json_value(item) for name, item in stored.items() if item != defaults[name]}
    if is_dataclass(value):
        given = [(field, getattr(value, field.name)) for field in fields(value)]
        return {
            field.name: to_json_value(item)
            for field, item in given
            if field.default is MISSING or item != field.default
        }
    if isinstance(value, (list, tuple, set, frozenset)):
        return [to_json_value(item) for item in value]
    if isinstance(value, dict):
        return {str(key): to_json_value(item) for key, item in value.items()}
    raise TypeError(f"{type(value).__name__} cannot be encoded for the raft log")


def from_json_value(hint: Any, data: Any) -> Any:
    """Convert JSON data to the type ``hint``, without coercion. Raises TypeError, ValueError or KeyError."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        return _decode_optional(arguments, data)
    if origin is tuple and arguments[-1:] != (...,):
        if len(arguments) != len(data):
            raise ValueError(f"expected {hint}, got {len(data)} values")
        return tuple(from_json_value(kind, item) for kind, item in zip(arguments, data, strict=True))
    if origin in (tuple, list, Sequence, Iterable):
        return tuple(from_json_value(arguments[0], item) for item in _require_list(data))
    if is_dataclass(hint):
        hints = _hints(typing.cast(Any, hint))
        return typing.cast(Any, hint)(
            **{name: from_json_value(hints[name], item) for name, item in data.items()}
        )
    return hint(data) if isinstance(hint, type) and issubclass(hint, Enum) else _decode_scalar(hint, data)


def _decode_scalar(hint: Any, data: Any) -> Any:
    if hint is float and type(data) is int:
        return float(data)
    if hint not in _SCALAR_TYPES or type(data) is not hint:
        raise TypeError(f"expected {hint}, got {type(data).__name__}")
    return data


def _decode_optional(hints: tuple[Any, ...], data: Any) -> Any:
    if data is None and type(None) in hints:
        return None
    (hint,) = (option for option in hints if option is not type(None))
    return from_json_value(hint, data)


def _require_list(data: Any) -> list[Any]:
    if not isinstance(data, list):
        raise TypeError(f"expected a list, got {type(data).__name__}")
    return data


@cache
def _hints(data_class: Any) -> dict[str, Any]:
    return typing.get_type_hints(data_class)


class UnknownCommandError(Exception):
    """The command comes from another version of orchestray and uses an unknown operation or argument."""


def encode(operation: Operation, *arguments: Any, **named: Any) -> bytes:
    """Encode a method call as a command. Raises TypeError if the arguments do not match the signature."""
    bound = operation.signature.bind(*arguments, **named)
    given = {name: to_json_value(value) for name, value in bound.arguments.items()}
    command = {"op": operation.name, "args": given}
    return json.dumps(command, separators=(",", ":"), ensure_ascii=False).encode()


def decode(command: bytes) -> tuple[Operation, inspect.BoundArguments]:
    """Decode a command into its operation and arguments. Raises UnknownCommandError."""
    try:
        decoded = json.loads(command)
        operation = OPERATIONS[decoded["op"]]
        bound = operation.signature.bind_partial()
        for name, data in decoded["args"].items():
            bound.arguments[name] = _decode_argument(operation, name, data)
        operation.signature.bind(*bound.args, **bound.kwargs)  # fails if an argument is missing
    except (ValueError, TypeError, KeyError) as error:
        shown = command[:60].decode(errors="replace")
        raise UnknownCommandError(f"{shown}…: {error!r}") from error
    return operation, bound


def _decode_argument(operation: Operation, name: str, data: Any) -> Any:
    hint = operation.hints[name]
    if operation.signature.parameters[name].kind is inspect.Parameter.VAR_POSITIONAL:
        return tuple(from_json_value(hint, item) for item in data)
    return from_json_value(hint, data)
