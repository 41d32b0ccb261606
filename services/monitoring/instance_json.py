"""An Instance as JSON text for the store, and back.

Unknown and missing fields are no error: another version of orchestray may have written the text.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import fields
from operator import attrgetter
from typing import Any

import msgspec

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.poll_reports import MOVING_FIELDS

__all__ = ["instance_from_json", "instance_to_json", "lasting_facts"]

_NOT_STORED = frozenset(
    {
        # derived for each snapshot, or times of a clock that ends with the process
        "cluster_name", "cluster_id", "replication_depth", "is_co_master", "ancestry_uuid", "gtid_errant",
        "is_last_check_valid", "is_up_to_date", "is_recently_checked", "problems",
        "is_distant", "contact_at", "detached_at", "former_master_key",
        "checked_at", "seen_at", "last_check_outcome", "last_check_error",
        "binlog_coordinates_stale_seconds", "lacking_privileges", "missing_grant", "downtimed_at",
        "last_check_errno", "refused_connections", "is_refusing_connections", "commit_wait",
        "membership",  # stored by cluster
        "holds_backend",  # differs between nodes
    }
)  # fmt: skip
_STORED = tuple(field.name for field in fields(Instance) if field.name not in _NOT_STORED)
_DEFAULTS = Instance(key=InstanceKey("", 0))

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
    others = {name: value for name, value, default in values if value is not default and value != default}
    return json.dumps(msgspec.to_builtins(others), separators=(",", ":"))


def instance_from_json(text: str) -> Instance:
    """Raises ValueError for a text that is no instance."""
    values = json.loads(text)
    if not isinstance(values, dict) or "key" not in values:
        raise ValueError("not an instance")
    stored = {name: value for name, value in values.items() if name not in _NOT_STORED}
    try:
        return msgspec.convert(stored, Instance, strict=False)
    except msgspec.ValidationError as error:
        raise ValueError(f"not an instance: {error}") from None
