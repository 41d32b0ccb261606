"""Selects the control replicas, whose lag is used to throttle an online schema change."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from services.model.instance import Instance
from services.model.keys import InstanceKey

_PER_GROUP = 2


def control_replicas(
    members: Iterable[Instance], is_ignored: Callable[[InstanceKey], bool]
) -> tuple[Instance, ...]:
    """Select two replicas per data center at depths 1 and 3, and two replicas of each choice at depth 1."""
    valid = [member for member in members if member.is_last_check_valid and not is_ignored(member.key)]
    first = list(_pick_per_data_center(member for member in valid if member.replication_depth == 1))
    second = [
        replica
        for above in first
        for replica in sorted(
            (member for member in valid if member.master_key == above.key),
            key=lambda member: (-len(member.replicas), member.key),
        )[:_PER_GROUP]
    ]
    third = list(_pick_per_data_center(member for member in valid if member.replication_depth == 3))
    return tuple({member.key: member for member in (*first, *second, *third)}.values())


def _pick_per_data_center(members: Iterable[Instance]) -> Iterator[Instance]:
    """Yield two servers per data center, preferring those with the most replicas, then the most lag."""
    taken: Counter[str] = Counter()
    for member in sorted(members, key=_rank):
        if taken[member.data_center] < _PER_GROUP:
            taken[member.data_center] += 1
            yield member


def _rank(member: Instance) -> tuple[int, int, InstanceKey]:
    lag_seconds = 0 if member.replicas else member.replication_lag_seconds or 0
    return -len(member.replicas), -lag_seconds, member.key
