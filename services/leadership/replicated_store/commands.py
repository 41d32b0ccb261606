"""Encodes store method calls as JSON for the raft log: ``{"op": "clusters.promote", "args": {…}}``."""

from __future__ import annotations

import inspect
import json
from typing import Any

from services.leadership.replicated_store.agreed_changes import NEWER_OPERATIONS, OPERATIONS, Operation
from services.leadership.replicated_store.json_values import from_json_value, to_json_value

__all__ = ["UnknownCommandError", "decode", "encode", "needs_upgrade"]

_NEWER_PREFIXES = tuple(f'{{"op":"{name}",'.encode() for name in NEWER_OPERATIONS)


class UnknownCommandError(Exception):
    """The command comes from another version of orchestray and uses an unknown operation or argument."""


def encode(operation: Operation, *arguments: Any, **named: Any) -> bytes:
    """Encode a method call as a command. Raises TypeError if the arguments do not match the signature."""
    bound = operation.signature.bind(*arguments, **named)
    given = {name: to_json_value(value) for name, value in bound.arguments.items()}
    command = {"op": operation.name, "args": given}
    return json.dumps(command, separators=(",", ":"), ensure_ascii=False).encode()


def needs_upgrade(command: bytes) -> bool:
    """Return whether a member of an earlier release could not apply this command."""
    return command.startswith(_NEWER_PREFIXES)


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
