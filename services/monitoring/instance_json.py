"""Serializes an Instance to and from JSON for the store.

Unknown and missing fields are tolerated, because another version of orchestray may have written the JSON.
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
from services.model.progress import MOVING_FIELDS
from services.model.records.old_formats import convert_durability

_NOT_STORED = frozenset(
    {
        # derived for each snapshot, or timestamps that are valid only within this process
        "cluster_name", "cluster_id", "replication_depth", "is_co_master", "ancestry_uuid", "gtid_errant",
        "is_last_check_valid", "is_up_to_date", "is_recently_checked", "problems",
        "is_distant", "contact_at", "received_at", "detached_at", "former_master_key",
        "checked_at", "seen_at", "last_check_outcome", "last_check_error",
        "binlog_coordinates_stale_seconds", "lacking_privileges", "missing_grant", "downtimed_at",
        "last_check_errno", "refused_connections", "is_refusing_connections", "commit_wait",
        "binlog_readers", "missing_feature_privileges", "lacks_clone_plugin", "is_unlisted_new",
        "has_booted_as_source", "unreceived_seconds", "memory_loss", "is_at_connection_limit",
        "returned_at", "blocked_hosts", "has_raised_limits", "account", "applier_lock_wait",
        "foreign_purged", "always_starts_writable", "last_check_awaits_disk",
        "cluster_record",  # stored per cluster
        "exposures", "login_test", "declined_repair", "silent_proxies",  # stored as attributes
        "holds_backend",  # differs between nodes
    }
)  # fmt: skip
_STORED = tuple(field.name for field in fields(Instance) if field.name not in _NOT_STORED)
_DEFAULTS = Instance(key=InstanceKey("", 0))

_VOLATILE = MOVING_FIELDS | {"channels", "last_discovery_latency_ns", "last_seen_timestamp"} | _NOT_STORED

lasting_facts: Callable[[Instance], tuple[Any, ...]] = attrgetter(
    *(field.name for field in fields(Instance) if field.name not in _VOLATILE)
)
"""Returns the stored fields of an instance, except those that change constantly in normal operation."""


_stored = attrgetter(*_STORED)
_STORED_DEFAULTS = _stored(_DEFAULTS)


def instance_to_json(instance: Instance) -> str:
    """Serialize an instance, omitting the fields that have default values."""
    values = zip(_STORED, _stored(instance), _STORED_DEFAULTS, strict=True)
    others = {name: value for name, value, default in values if value is not default and value != default}
    return json.dumps(msgspec.to_builtins(others), separators=(",", ":"))


def instance_from_json(text: str) -> Instance:
    """Deserialize an instance. Raises ValueError if the JSON does not describe one."""
    values = json.loads(text)
    if not isinstance(values, dict) or "key" not in values:
        raise ValueError("invalid instance JSON")
    stored = {name: value for name, value in values.items() if name not in _NOT_STORED}
    stored["durability"] = convert_durability(stored.get("durability", {}))
    try:
        return msgspec.convert(stored, Instance, strict=False)
    except msgspec.ValidationError as error:
        raise ValueError(f"invalid instance JSON: {error}") from None
