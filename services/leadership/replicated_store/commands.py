"""Encodes store method calls as JSON for the raft log: ``{"op": "clusters.promote", "args": {…}}``."""

from __future__ import annotations

import inspect
from dataclasses import fields, is_dataclass
from types import GenericAlias
from typing import Any

import msgspec

from services.leadership.replicated_store.agreed_changes import OPERATIONS, Operation


def _without_defaults(value: Any) -> Any:
    """Leave out the fields that have their defaults, so that an older member can apply most commands."""
    if is_dataclass(value):
        given = ((field, getattr(value, field.name)) for field in fields(value))
        return {field.name: _without_defaults(item) for field, item in given if item != field.default}
    return [*map(_without_defaults, value)] if isinstance(value, (list, tuple, set, frozenset)) else value


def _has_unknown_field(data: Any, known: Any) -> bool:
    """msgspec ignores a field that a data class lacks, and this member would then store other rows."""
    if isinstance(data, dict):
        return any(name not in known or _has_unknown_field(item, known[name]) for name, item in data.items())
    return isinstance(data, list) and any(map(_has_unknown_field, data, known, strict=True))


class UnknownCommandError(Exception):
    """The command comes from another version of orchestray and uses an unknown operation or argument."""


def encode(operation: Operation, *arguments: Any, **named: Any) -> bytes:
    """Encode a method call as a command. Raises TypeError if the arguments do not match the signature."""
    bound = operation.signature.bind(*arguments, **named)
    given = {name: _without_defaults(value) for name, value in bound.arguments.items()}
    return msgspec.json.encode({"op": operation.name, "args": given})


def decode(command: bytes) -> tuple[Operation, inspect.BoundArguments]:
    """Decode a command into its operation and arguments. Raises UnknownCommandError."""
    try:
        decoded = msgspec.json.decode(command)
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
    is_many = operation.signature.parameters[name].kind is inspect.Parameter.VAR_POSITIONAL
    value = msgspec.convert(data, GenericAlias(tuple, (hint, ...)) if is_many else hint)
    if _has_unknown_field(data, msgspec.to_builtins(value)):
        raise ValueError(f"{name} has an unknown field")
    return value
