"""Serializes the state that servers had before a change, so that a later term can restore it."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from services.model.channel import Channel
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey

BEFORE_KIND = "before"
"""The kind of the journal entries that hold one server's state, in the format of ``state_to_json``."""

_PLAIN_FIELDS = (
    "read_only",
    "super_read_only",
    "semi_sync_available",
    "semi_sync_master_enabled",
    "semi_sync_master_wait_point",
    "semi_sync_master_wait_count",
    "semi_sync_master_timeout_ms",
    "semi_sync_master_wait_no_replica",
)
_THREAD_FIELDS = ("receiver_state", "applier_state")
_SOURCE_HOST = "source_host"  # not in the journals of earlier versions
_CHANNEL, _CHANNELS = "channel", "channels"  # not in the journals of earlier versions


def state_to_json(instances: Iterable[Instance]) -> str:
    """Serialize the server settings that a rollback may have to restore."""
    return json.dumps(
        [
            {
                "host": instance.key.hostname,
                "port": instance.key.port,
                **{name: getattr(instance, name) for name in (*_PLAIN_FIELDS, _SOURCE_HOST)},
                **{name: getattr(instance, name).value for name in _THREAD_FIELDS},
                "source": (instance.master_key.hostname, instance.master_key.port),
                "acknowledges": instance.semi_sync_replica_enabled,
                _CHANNEL: instance.channel_name,
                _CHANNELS: [channel.name for channel in instance.channels],
            }
            for instance in instances
        ]
    )


def state_from_json(text: str) -> dict[InstanceKey, Instance]:
    states = {}
    for values in json.loads(text):
        key = InstanceKey(values["host"], values["port"])
        facts: dict[str, Any] = {name: values[name] for name in _PLAIN_FIELDS}
        facts |= {name: ThreadState(values[name]) for name in _THREAD_FIELDS}
        facts[_SOURCE_HOST] = values.get(_SOURCE_HOST, "")
        channels = tuple(Channel(name=name) for name in values.get(_CHANNELS, ()))
        facts |= {"channel_name": values.get(_CHANNEL, ""), "channels": channels}
        facts["master_key"] = InstanceKey(*values["source"]) if "source" in values else NO_KEY
        facts["semi_sync_replica_enabled"] = values.get("acknowledges", True)
        states[key] = Instance(key=key, **facts)
    return states
