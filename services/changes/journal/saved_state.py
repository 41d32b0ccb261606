"""Serializes the state that servers had before a change, so that a later term can restore it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from services.model.instance import Instance
from services.model.keys import InstanceKey

BEFORE_KIND = "before"
"""The kind of the journal entries that hold one server's state, as the JSON of ``encode_states``."""

_FIELDS = (
    "read_only", "super_read_only", "semi_sync_available", "semi_sync_master_enabled",
    "semi_sync_master_wait_point", "semi_sync_master_wait_count", "semi_sync_master_timeout_ms",
    "semi_sync_master_wait_no_replica", "source_host", "receiver_state", "applier_state",
)  # fmt: skip


def encode_states(instances: Iterable[Instance]) -> list[dict[str, Any]]:
    """Return the settings that a rollback may have to restore."""
    return [
        {
            "host": instance.key.hostname,
            "port": instance.key.port,
            **msgspec.to_builtins({name: getattr(instance, name) for name in _FIELDS}),
            "source": (instance.master_key.hostname, instance.master_key.port),
            "acknowledges": instance.semi_sync_replica_enabled,
            "channel": instance.channel_name,
            "channels": [channel.name for channel in instance.channels],
        }
        for instance in instances
    ]


def decode_states(states: Iterable[dict[str, Any]]) -> dict[InstanceKey, Instance]:
    return {state.key: state for state in map(_decode_state, states)}


def _decode_state(values: dict[str, Any]) -> Instance:
    renamed = {
        "key": InstanceKey(values["host"], values["port"]),
        "master_key": InstanceKey(*values.get("source", ("", 0))),
        "semi_sync_replica_enabled": values.get("acknowledges", True),
        "channel_name": values.get("channel", ""),
        "channels": [{"name": name} for name in values.get("channels", ())],
    }
    return msgspec.convert(values | renamed, Instance)
