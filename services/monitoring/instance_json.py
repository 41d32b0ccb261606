"""An Instance as JSON text for the store, and back.

Unknown and missing fields are no error: another version of orchestray may have written the text.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache
from operator import attrgetter
from typing import Any

from services.model.channel import Channel
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.poll_reports import MOVING_FIELDS
from services.model.records.departure import Departure, DepartureCause
from services.model.records.durability_record import Protection
from services.model.reported_replica import ReportedReplica
from services.model.scheduled_event import ScheduledEvent

__all__ = ["instance_from_json", "instance_to_json", "lasting_facts"]

_NOT_STORED = frozenset(
    {
        # derived for each snapshot, or times of a clock that ends with the process
        "cluster_name", "cluster_id", "replication_depth", "is_co_master", "ancestry_uuid", "gtid_errant",
        "is_last_check_valid", "is_up_to_date", "is_recently_checked", "problems",
        "is_distant", "contact_at", "detached_at", "former_master_key",
        "checked_at", "seen_at", "last_check_outcome", "last_check_error",
        "binlog_coordinates_stale_seconds", "lacking_privileges", "downtimed_at",
        "last_check_errno", "refused_connections", "is_refusing_connections", "commit_wait",
        "membership",  # stored by cluster
        "holds_backend",  # differs between nodes
    }
)  # fmt: skip
_ENUMS: dict[str, type[Enum]] = {
    "receiver_state": ThreadState,
    "applier_state": ThreadState,
    "last_check_outcome": CheckOutcome,
    "protection": Protection,
    "cause": DepartureCause,
}
_STORED = tuple(field.name for field in fields(Instance) if field.name not in _NOT_STORED)
_DEFAULTS = Instance(key=InstanceKey("", 0))
_LISTED: dict[str, Any] = {
    "channels": Channel(),
    "registered_replicas": ReportedReplica(),
    "scheduled_events": ScheduledEvent(),
    "departures": Departure(),
}
"""Tuples of data classes; all other tuples hold instance keys."""

_MOVING = MOVING_FIELDS | {"channels", "last_discovery_latency_ns", "last_seen_timestamp"} | _NOT_STORED

lasting_facts: Callable[[Instance], tuple[Any, ...]] = attrgetter(
    *(field.name for field in fields(Instance) if field.name not in _MOVING)
)
"""All that is stored, except what changes while a server merely works."""


_stored = attrgetter(*_STORED)
_STORED_DEFAULTS = _stored(_DEFAULTS)


def instance_to_json(instance: Instance) -> str:
    """Without the fields that have their defaults."""
    values = zip(_STORED, _stored(instance), _STORED_DEFAULTS, strict=True)
    others = {
        name: _plain(value) for name, value, default in values if value is not default and value != default
    }
    return json.dumps(others, default=str, separators=(",", ":"))


def _plain(value: Any) -> Any:
    """As ``dataclasses.asdict``, in a fraction of its time."""
    kind = type(value)
    if kind is tuple:
        return [_plain(item) for item in value]
    if not is_dataclass(kind):
        return value
    return {name: _plain(getattr(value, name)) for name in _names(kind)}


@cache
def _names(kind: Any) -> tuple[str, ...]:
    return tuple(field.name for field in fields(kind))


def instance_from_json(text: str) -> Instance:
    """Raises ValueError for a text that is no instance."""
    values = json.loads(text)
    if not isinstance(values, dict) or "key" not in values:
        raise ValueError("not an instance")
    kept: Instance = _like(
        _DEFAULTS, {name: value for name, value in values.items() if name not in _NOT_STORED}
    )
    return kept


def _like(model: Any, values: dict[str, Any]) -> Any:
    """A value of the model's class, from the fields that the class has."""
    known = {field.name for field in fields(model)}
    return type(model)(
        **{name: _value(name, getattr(model, name), value) for name, value in values.items() if name in known}
    )


def _value(name: str, default: Any, value: Any) -> Any:
    if name in _ENUMS:
        return _ENUMS[name](value)
    if name in _LISTED:
        return tuple(_like(_LISTED[name], item) for item in value)
    if is_dataclass(default):
        return _like(default, value)
    if isinstance(default, tuple):
        return tuple(InstanceKey(**item) for item in value)
    return value
