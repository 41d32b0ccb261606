"""Renders a cluster as text for ``-c topology``, ``topology-tabulated`` and ``topology-tags``.

Each server has one line, with a replication marker, its name and six tokens. Widths are counted in bytes,
as existing scripts expect, so a ``‡`` shifts its row by two columns.

There is one deliberate difference from orchestrator. If a cluster has several roots, or rings as well as a
root, orchestrator shows only the last root. This module shows every server exactly once.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from services.model.escaping import one_line
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.ancestry import was_never_polled

_LAG_COLUMN = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class RenderPolicy:
    reasonable_maintenance_replication_lag_seconds: int = 20


def topology_text(instances: Iterable[Instance], policy: RenderPolicy) -> str:
    """Render one ``name [token,token]`` line per server, with the opening brackets aligned."""
    return "\n".join(line for line, _ in _lines(instances, policy))


def topology_tags(
    instances: Iterable[Instance], policy: RenderPolicy, tags: Mapping[InstanceKey, Iterable[tuple[str, str]]]
) -> str:
    """Render the topology with ``[tag,name=value]`` after each line. An empty tag value is omitted."""
    return "\n".join(f"{line} [{_format_tags(tags.get(key, ()))}]" for line, key in _lines(instances, policy))


def _format_tags(tags: Iterable[tuple[str, str]]) -> str:
    return one_line(",".join(f"{name}={value}" if value else name for name, value in sorted(tags)))


def _lines(instances: Iterable[Instance], policy: RenderPolicy) -> list[tuple[str, InstanceKey]]:
    named = list(_labelled_instances(instances))
    lines = [
        f"{name} [{','.join(token for token in tokens(instance, policy) if token)}]"
        for name, instance in named
    ]
    widths = [_width(line[: line.index("[")]) for line in lines]
    widest = max(widths, default=0)
    padded = (
        line.replace("[", " " * (widest - width) + "[", 1) for line, width in zip(lines, widths, strict=True)
    )
    return [(line, instance.key) for line, (_, instance) in zip(padded, named, strict=True)]


def topology_tabulated(instances: Iterable[Instance], policy: RenderPolicy) -> str:
    """Render the topology as a table of seven padded columns (name and tokens), separated by ``|``."""
    rows = [(name, *tokens(instance, policy)) for name, instance in _labelled_instances(instances)]
    widths = [max(map(_width, column)) for column in zip(*rows, strict=True)]
    return "\n".join("|".join(_pad_cells(row, widths)) for row in rows)


def tokens(instance: Instance, policy: RenderPolicy) -> tuple[str, str, str, str, str, str]:
    """Return the lag, status, version, ``ro`` or ``rw``, binary log format, and extras (possibly empty)."""
    return (
        _lag(instance),
        _status(instance, policy),
        instance.version,
        "ro" if instance.read_only else "rw",
        instance.binlog_format if instance.log_bin_enabled else "nobinlog",
        _extras(instance),
    )


def _lag(instance: Instance) -> str:
    if instance.exec_coordinates.is_detached:
        return "detached"
    if not (instance.is_last_check_valid and instance.is_recently_checked):
        return "unknown"
    if instance.is_replica and (not instance.replication_running or instance.replication_lag_seconds is None):
        return "null"
    return f"{instance.replication_lag_seconds or 0}s"


def _status(instance: Instance, policy: RenderPolicy) -> str:
    if not instance.is_last_check_valid:
        return "invalid"
    if not instance.is_recently_checked:
        return "unchecked"
    if instance.is_replica and not instance.replication_running:
        return "nonreplicating"
    # For a delayed replica, measure the deviation from the configured delay in either direction.
    behind = instance.replication_lag_seconds if instance.is_group_member else instance.seconds_behind_master
    behind_seconds = abs((behind or 0) - instance.sql_delay_seconds)
    if (
        instance.is_replica or instance.is_group_member
    ) and behind_seconds > policy.reasonable_maintenance_replication_lag_seconds:
        return "lag"
    return "ok"


def _extras(instance: Instance) -> str:
    extras = (
        (">>", instance.log_bin_enabled and instance.log_replica_updates_enabled),
        (
            "GTID:errant" if instance.gtid_errant else "GTID",
            instance.uses_gtid or instance.supports_oracle_gtid,
        ),
        ("P-GTID", instance.using_pseudo_gtid),
        ("semi:master", instance.semi_sync_master_status),
        ("semi:replica", instance.semi_sync_replica_status),
        ("downtimed", instance.is_downtimed),
    )
    return ",".join(text for text, applies in extras if applies)


def _labelled_instances(instances: Iterable[Instance]) -> Iterator[tuple[str, Instance]]:
    """Yield the label and the instance for each line, in display order."""
    for depth, instance in _in_display_order(instances):
        alias = f" ({one_line(instance.instance_alias)})" if instance.instance_alias else ""
        yield f"{_prefix(depth, instance)}{instance.key}{alias}", instance


def _prefix(depth: int, instance: Instance) -> str:
    if depth == 0:
        return ""
    threads = (instance.receiver_state, instance.applier_state)
    if _is_group_secondary(instance):
        marker = "‡"
    elif (
        threads == (ThreadState.RUNNING, ThreadState.RUNNING)
        and instance.is_last_check_valid
        and instance.is_recently_checked
    ):
        marker = "+"
    else:
        marker = "-"
    return f"{'  ' * (depth - 1)}{marker} "


def _in_display_order(instances: Iterable[Instance]) -> Iterator[tuple[int, Instance]]:
    """Yield each server with its depth, depth first and with siblings sorted by name. Rings come last.

    In a ring of two, each co-master starts its own branch at depth 1. A larger ring has no natural root, so
    it starts at the member whose name sorts first.
    """
    by_key = {instance.key: instance for instance in sorted(instances, key=lambda instance: instance.key)}
    listed = {key: instance.key for instance in by_key.values() for key in instance.replicas}
    children: dict[InstanceKey, list[Instance]] = {}
    tops: list[Instance] = []
    for instance in by_key.values():
        parent = _parent(instance, by_key)
        if parent is None and was_never_polled(instance) and instance.replication_depth:
            parent = listed.get(instance.key)
        if parent is None:
            tops.append(instance)
        else:
            children.setdefault(parent, []).append(instance)

    shown: set[InstanceKey] = set()
    co_masters = [instance for instance in by_key.values() if instance.is_co_master]
    starts = ((0, tops), (1, co_masters), (1, list(by_key.values())))
    for depth, candidates in starts:
        for candidate in candidates:
            if candidate.key not in shown:
                yield from _walk_branch(depth, candidate, children, shown)


def _walk_branch(
    depth: int, top: Instance, children: Mapping[InstanceKey, Sequence[Instance]], shown: set[InstanceKey]
) -> Iterator[tuple[int, Instance]]:
    """Yield a server and its descendants. Use a stack, because a chain may exceed the recursion limit."""
    stack = [(depth, top)]
    while stack:
        depth, instance = stack.pop()
        if instance.key in shown or (instance.is_co_master and depth > 1):
            continue
        shown.add(instance.key)
        yield depth, instance
        below = children.get(instance.key, ())
        stack.extend((depth + 1, child) for child in reversed(below))


def _parent(instance: Instance, known: Mapping[InstanceKey, Instance]) -> InstanceKey | None:
    """Return the known parent of a server: the primary for a group secondary, and otherwise its source."""
    if _is_group_secondary(instance):
        parent = instance.replication_group_primary_key
    elif _is_group_primary(instance) and not instance.is_replica:
        return None
    else:
        parent = instance.master_key
    return parent if parent in known and parent != instance.key else None


def _is_group_secondary(instance: Instance) -> bool:
    is_secondary = instance.is_group_member and instance.replication_group_member_role == "SECONDARY"
    return is_secondary or instance.follows_group_primary


def _is_group_primary(instance: Instance) -> bool:
    return instance.is_group_member and instance.replication_group_member_role == "PRIMARY"


def _pad_cells(row: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    for column, (cell, width) in enumerate(zip(row, widths, strict=True)):
        padding = " " * (width - _width(cell))
        yield padding + cell if column == _LAG_COLUMN else cell + padding


def _width(text: str) -> int:
    return len(text.encode())
