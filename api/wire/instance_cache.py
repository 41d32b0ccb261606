"""The JSON of the instances of a snapshot, each written when it is first requested.

Between two snapshots few servers have changed, and most of these only moved: what lasts is not written again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields
from operator import attrgetter

from api.wire.instances import INSTANCE_JSON
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.poll_reports import MOVING_FIELDS
from services.model.topology.tree import Topology

__all__ = ["InstanceJsonCache"]

_MOVING = MOVING_FIELDS | {
    "channels", "checked_at", "seen_at", "last_seen_timestamp", "last_discovery_latency_ns",
    "binlog_coordinates_stale_seconds",
}  # fmt: skip
"""Only moving fields of the JSON depend on these."""
_lasting_facts = attrgetter(*(field.name for field in fields(Instance) if field.name not in _MOVING))

_Pieces = dict[InstanceKey, tuple[Instance, Sequence[str], Sequence[str]]]
"""By key: an instance, and its text as `JsonWriter` gives it in the first two steps."""


class _Texts:
    def __init__(self, topology: Topology, pieces: _Pieces) -> None:
        self._topology, self._pieces = topology, pieces

    def __getitem__(self, key: InstanceKey) -> str:
        instance = self._topology.instances[key]
        written, lasting, moved = self._pieces.get(key, (None, (), ()))
        if written is not instance:
            if written is None or _lasting_facts(written) != _lasting_facts(instance):
                lasting = INSTANCE_JSON.lasting(instance)
            moved = INSTANCE_JSON.moved(lasting, instance)
            self._pieces[key] = instance, lasting, moved
        return INSTANCE_JSON.joined(moved, instance, self._topology.now)


class InstanceJsonCache:
    """Holds the texts of the newest snapshot only."""

    def __init__(self) -> None:
        self._topology: Topology | None = None
        self._texts: _Texts | None = None
        self._pieces: _Pieces = {}

    def of(self, topology: Topology) -> _Texts:
        """The texts by key; KeyError for an instance that is not in the snapshot."""
        if self._texts is None or topology is not self._topology:
            if len(self._pieces) > len(topology.instances):
                for key in self._pieces.keys() - topology.instances.keys():
                    del self._pieces[key]
            self._topology, self._texts = topology, _Texts(topology, self._pieces)
        return self._texts
