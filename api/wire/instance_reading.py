"""Parses instances from the JSON of the API, such as a saved response of ``/api/all-instances``.

A missing or null field gets its default value. A legacy field name is used if the current name is missing. A
value of the wrong type is an error.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from api.wire.channels import THREAD_STATE
from api.wire.codecs import FLAG, KEY, Codec, MismatchError
from api.wire.fields import Field
from api.wire.instances import INSTANCE_FIELDS
from services.model.instance import Instance, ThreadState

_MAX_VALUE_CHARS = 60  # maximum length of an invalid value in an error message


class WireError(ValueError):
    """A JSON value is not a valid instance. The message gives the list index, the field and the value."""


_FIELDS = tuple(
    sorted(
        (field for field in INSTANCE_FIELDS if isinstance(field, Field)), key=lambda field: field.is_historic
    )
)
"""The fields to parse, with current names sorted before legacy names."""


def instance_from_wire(value: object, index: int | None = None) -> Instance:
    """Parse one instance, or raise WireError. ``index`` is its position in a list, for error messages.

    The JSON does not include thread error numbers, the retrieved GTID set or the outcome of the last check,
    so the result lacks them.
    """
    label = "instance" if index is None else f"instance {index}"
    if not isinstance(value, dict):
        raise WireError(f"{label}: expected an object, found {_excerpt(value)}")
    key = _decode_field("Key", KEY, value.get("Key"), label) if value.get("Key") is not None else None
    if key is None or not key.is_server_address:
        raise WireError(f"{label}: Key: expected a hostname and a port, found {_excerpt(value.get('Key'))}")
    label = f"{label} ({key})"
    attributes: dict[str, Any] = {}
    for field in _FIELDS:
        member = value.get(field.name)
        if member is not None and field.attribute not in attributes:
            attributes[field.attribute] = _decode_field(field.name, field.codec, member, label)
    attributes.setdefault("last_check_partial_success", attributes.get("is_last_check_valid", False))
    attributes.setdefault("replication_lag_seconds", attributes.get("seconds_behind_master"))
    is_replica = "master_key" in attributes and attributes["master_key"].is_server_address
    attributes["receiver_state"] = _thread_state(value, "IO", is_replica, label)
    attributes["applier_state"] = _thread_state(value, "SQL", is_replica, label)
    return Instance(**attributes)


def _decode_field(name: str, codec: Codec, value: object, label: str) -> Any:
    try:
        return codec.decode(value)
    except MismatchError as error:
        raise WireError(
            f"{label}: {name}{error.path}: expected {error.expected}, found {_excerpt(error.value)}"
        ) from None


def _excerpt(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False, default=repr)
    return text if len(text) <= _MAX_VALUE_CHARS else text[:_MAX_VALUE_CHARS] + "…"


def _thread_state(raw: Mapping[str, Any], thread: str, is_replica: bool, label: str) -> ThreadState:
    """Determine the state of the ``IO`` or ``SQL`` thread from its running flag, its state number, or both.

    If the two disagree, the flag wins, because orchestrator uses only the flag.
    """
    is_running: bool | None = None
    for name in (f"Replication{thread}ThreadRuning", f"Slave_{thread}_Running"):
        if is_running is None and raw.get(name) is not None:
            is_running = _decode_field(name, FLAG, raw[name], label)
    state_name = f"Replication{thread}ThreadState"
    number = raw.get(state_name)
    state = ThreadState.STOPPED if is_replica else ThreadState.NO_THREAD
    if number is not None:
        state = _decode_field(state_name, THREAD_STATE, number, label)
    if is_running is None:
        return state
    if is_running:
        return ThreadState.RUNNING
    return ThreadState.STOPPED if state is ThreadState.RUNNING else state
