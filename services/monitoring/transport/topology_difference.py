"""Pure functions for deltas between topology snapshots, small enough to send several times per second."""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import dataclass
from itertools import starmap
from operator import attrgetter

from msgspec import msgpack, structs

from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.instance_fields import Changed, changed_fields, with_changed_fields, with_fields
from services.model.keys import InstanceKey, shared_key
from services.model.progress import Progress, progress_fields, progress_of
from services.model.topology.snapshot import Topology, TopologyChanges
from services.model.value import Value


class _Routine(Value, frozen=True, array_like=True, gc=False):
    """The `ROUTINE_FIELDS` of an instance. ``progress`` is None if it is unchanged."""

    progress: Progress | None
    checked_at: float
    seen_at: float
    received_at: float
    last_seen_timestamp: str
    last_discovery_latency_ns: int
    binlog_coordinates_stale_seconds: float
    uptime_seconds: int
    is_up_to_date: bool
    is_recently_checked: bool
    problems: tuple[str, ...]


_routine_values = attrgetter(*_Routine.__struct_fields__[1:])
_ROUTINE = msgpack.Decoder(list[_Routine])


@dataclass(frozen=True, slots=True)
class TopologyDifference:
    """A delta that is valid only for the snapshot from which it was computed."""

    now: float
    new: tuple[Instance, ...]
    changed: tuple[tuple[InstanceKey, Changed], ...]
    gone: tuple[InstanceKey, ...]
    clusters: tuple[Cluster, ...]
    """New and changed clusters."""
    ended: tuple[str, ...]
    """The names of removed clusters."""
    polled: list[tuple[str, int]]
    """The host and port of each instance that has changed only as ``routine`` says."""
    routine: bytes

    @property
    def keys(self) -> list[InstanceKey]:
        """Return the keys of the new and changed instances."""
        others = (*(instance.key for instance in self.new), *(key for key, _ in self.changed))
        return [*others, *starmap(shared_key, self.polled)]


def difference(
    before: Topology, after: Topology, keys: Iterable[InstanceKey], restated: Container[InstanceKey]
) -> TopologyDifference:
    """Compute the delta between two snapshots.

    ``keys`` must include every instance that differs, and ``restated`` those that do in other fields than
    the `ROUTINE_FIELDS`.
    """
    new, changed, gone, polled, routine = [], [], [], [], []
    for key in keys:
        old, now = before.instances.get(key), after.instances.get(key)
        if old is now:
            continue
        if now is None:
            gone.append(key)
        elif old is None:
            new.append(now)
        elif key not in restated:
            progress = progress_of(now)
            is_idle = old.self_coordinates == now.self_coordinates and progress_of(old) == progress
            polled.append((key.hostname, key.port))
            routine.append(_Routine(None if is_idle else progress, *_routine_values(now)))
        elif fields := changed_fields(old, now):
            changed.append((key, fields))
    clusters: list[Cluster] = []
    ended: list[str] = []
    if before.clusters is not after.clusters:
        clusters = [
            cluster for cluster in after.clusters if before.cluster_by_name(cluster.name) is not cluster
        ]
        ended = [cluster.name for cluster in before.clusters if after.cluster_by_name(cluster.name) is None]
    return TopologyDifference(
        after.now,
        tuple(new),
        tuple(changed),
        tuple(gone),
        tuple(clusters),
        tuple(ended),
        polled,
        msgpack.encode(routine),
    )


def apply_difference(before: Topology, difference: TopologyDifference) -> Topology:
    known = before.instances
    instances = {key: with_changed_fields(known[key], fields) for key, fields in difference.changed}
    instances |= {instance.key: instance for instance in difference.new}
    for name, routine in zip(difference.polled, _ROUTINE.decode(difference.routine), strict=True):
        old, values = known[shared_key(*name)], structs.asdict(routine)
        if (progress := values.pop("progress")) is not None:
            values |= progress_fields(old, progress)
        instances[old.key] = with_fields(old, values)
    changes = TopologyChanges(
        now=difference.now,
        instances=instances,
        gone=difference.gone,
        clusters=difference.clusters,
        ended=difference.ended,
    )
    return before.after(changes)
