"""Instances back from the JSON of the API, such as a saved reply of ``/api/all-instances``.

A field that is missing or null has its default, and a historic name counts where the modern one is missing. A
value of the wrong type is an error.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from api.wire.channels import THREAD_STATE
from api.wire.codecs import FLAG, KEY, Codec, MismatchError
from api.wire.fields import Field
from api.wire.instances import INSTANCE_FIELDS
from services.model.instance import Instance, ThreadState

__all__ = ["WireError", "instance_from_wire"]

_VALUE_SHOWN = 60  # characters of an offending value in a message


class WireError(ValueError):
    """A JSON value is not an instance; the message has its place in the list, the field and the value."""


_FIELDS = tuple(
    sorted(
        (field for field in INSTANCE_FIELDS if isinstance(field, Field)), key=lambda field: field.is_historic
    )
)
"""Modern names before the historic ones."""


@dataclass(frozen=True, slots=True)
class _ThreadNames:
    running: str
    historic_running: str
    state: str


_RECEIVER = _ThreadNames("ReplicationIOThreadRuning", "Slave_IO_Running", "ReplicationIOThreadState")
_APPLIER = _ThreadNames("ReplicationSQLThreadRuning", "Slave_SQL_Running", "ReplicationSQLThreadState")
_THREADS = (("receiver_state", _RECEIVER), ("applier_state", _APPLIER))


def instance_from_wire(value: object, index: int | None = None) -> Instance:
    """Read one instance; ``index`` is its place in a list, for messages. Raises WireError.

    The JSON does not hold the error numbers of threads, the retrieved GTID set and how the last check ended:
    the result has none.
    """
    which = "instance" if index is None else f"instance {index}"
    if not isinstance(value, dict):
        raise WireError(f"{which}: expected an object, found {_shown(value)}")
    key = _read("Key", KEY, value.get("Key"), which) if value.get("Key") is not None else None
    if key is None or not key.names_a_server:
        raise WireError(f"{which}: Key: expected a hostname and a port, found {_shown(value.get('Key'))}")
    which = f"{which} ({key})"
    found: dict[str, Any] = {}
    for field in _FIELDS:
        member = value.get(field.name)
        if member is not None and field.attribute not in found:
            found[field.attribute] = _read(field.name, field.codec, member, which)
    found.setdefault("last_check_partial_success", found.get("is_last_check_valid", False))
    found.setdefault("replication_lag_seconds", found.get("seconds_behind_master"))
    is_replica = "master_key" in found and found["master_key"].names_a_server
    for attribute, names in _THREADS:
        found[attribute] = _thread_state(value, names, is_replica, which)
    return Instance(**found)


def _read(name: str, codec: Codec, value: object, which: str) -> Any:
    try:
        return codec.decode(value)
    except MismatchError as error:
        raise WireError(
            f"{which}: {name}{error.path}: expected {error.expected}, found {_shown(error.value)}"
        ) from None


def _shown(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False, default=repr)
    return text if len(text) <= _VALUE_SHOWN else text[:_VALUE_SHOWN] + "…"


def _thread_state(raw: Mapping[str, Any], names: _ThreadNames, is_replica: bool, which: str) -> ThreadState:
    """The state of a thread, from its flag, its number, or both.

    Where they contradict each other the flag decides, as orchestrator uses only that.
    """
    is_running: bool | None = None
    for name in (names.running, names.historic_running):
        if is_running is None and raw.get(name) is not None:
            is_running = _read(name, FLAG, raw[name], which)
    number = raw.get(names.state)
    state = ThreadState.STOPPED if is_replica else ThreadState.NO_THREAD
    if number is not None:
        state = _read(names.state, THREAD_STATE, number, which)
    if is_running is None:
        return state
    if is_running:
        return ThreadState.RUNNING
    return ThreadState.STOPPED if state is ThreadState.RUNNING else state
