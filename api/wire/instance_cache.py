"""Caches the JSON text of the instances in a topology snapshot, serializing each on first use.

Few servers change between snapshots, and most of those only advance, so their stable fields are reused.
"""

from __future__ import annotations

from collections.abc import Sequence

from api.wire.instances import INSTANCE_JSON
from services.model.instance import Instance
from services.model.instance_fields import comparison_without
from services.model.keys import InstanceKey
from services.model.progress import MOVING_FIELDS
from services.model.topology.tree import Topology

_VOLATILE = MOVING_FIELDS | {
    "channels", "checked_at", "seen_at", "last_seen_timestamp", "last_discovery_latency_ns",
    "binlog_coordinates_stale_seconds",
}  # fmt: skip
"""The instance attributes that affect only the frequently changing JSON fields."""
_has_same_state = comparison_without(_VOLATILE)

_CachedFragments = dict[InstanceKey, tuple[Instance, Sequence[str], Sequence[str]]]
"""Maps each key to its instance and the results of the first two `JsonWriter` passes."""


class _InstanceTexts:
    def __init__(self, topology: Topology, pieces: _CachedFragments) -> None:
        self._topology, self._pieces = topology, pieces

    def __getitem__(self, key: InstanceKey) -> str:
        instance = self._topology.instances[key]
        written, lasting, moved = self._pieces.get(key, (None, (), ()))
        if written is not instance:
            if written is None or not _has_same_state(written, instance):
                lasting = INSTANCE_JSON.lasting(instance)
            moved = INSTANCE_JSON.moved(lasting, instance)
            self._pieces[key] = instance, lasting, moved
        return INSTANCE_JSON.add_time_fields(moved, instance, self._topology.now)


class InstanceJsonCache:
    def __init__(self) -> None:
        self._topology: Topology | None = None
        self._texts: _InstanceTexts | None = None
        self._pieces: _CachedFragments = {}

    def of(self, topology: Topology) -> _InstanceTexts:
        """Return the JSON texts by instance key. Looking up a key outside the snapshot raises KeyError."""
        if self._texts is None or topology is not self._topology:
            if len(self._pieces) > len(topology.instances):
                for key in self._pieces.keys() - topology.instances.keys():
                    del self._pieces[key]
            self._topology, self._texts = topology, _InstanceTexts(topology, self._pieces)
        return self._texts
