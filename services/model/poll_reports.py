"""The reports that a probe sends after a poll: either the full result, or the changes since the last report.

Most polls find no change, or only advancing positions. Reports are numbered, so that a delta is applied only
to the result from which it was computed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields
from enum import IntEnum
from operator import attrgetter
from typing import Any, NamedTuple

from services.model.channel import Channel
from services.model.instance import Instance, Observation
from services.model.instance_fields import changed_fields
from services.model.value import Value

__all__ = ["MOVING_FIELDS", "ChangeLevel", "Changes", "DeltaReport", "FullReport", "Report", "difference"]

_MOVING_IN_CHANNELS = frozenset(
    {
        "read_coordinates", "exec_coordinates", "relaylog_coordinates", "retrieved_gtid_set", "gtid_io_pos",
        "seconds_behind_master",
    }
)  # fmt: skip
MOVING_FIELDS = _MOVING_IN_CHANNELS | {
    "uptime_seconds", "self_coordinates", "executed_gtid_set", "gtid_purged", "gtid_binlog_state",
    "gtid_slave_pos", "gtid_binlog_start", "replication_lag_seconds", "semi_sync_master_no_tx",
}  # fmt: skip
"""The fields that change in normal operation. A ``channels`` change limited to these fields counts too."""

_NAMES = tuple(field.name for field in fields(Instance))
_UPTIME, _CHANNELS = _NAMES.index("uptime_seconds"), _NAMES.index("channels")
_MOVING = frozenset(map(_NAMES.index, MOVING_FIELDS))
_CHANNEL_STATE = attrgetter(
    *(field.name for field in fields(Channel) if field.name not in _MOVING_IN_CHANNELS)
)
_POLL_STATUS = attrgetter(
    "outcome", "error", "errno", "partial_success", "own_key", "detected_fields", "commit_wait"
)

Changes = tuple[tuple[int, Any], ...]
"""Pairs of an `Instance` field index and the field's new value."""


class ChangeLevel(IntEnum):
    NOTHING = 0
    MOVED = 1
    """Only `MOVING_FIELDS` changed, which requires no immediate reaction."""
    STATE = 2


class FullReport(Value, frozen=True):
    """A full poll result, sent for the first poll of a server and whenever its state changes."""

    number: int
    observation: Observation


class DeltaReport(NamedTuple):
    """The changes, if any, since report number ``base``. The uptime is separate because it always changes."""

    base: int
    number: int
    age_seconds: float
    latency_seconds: float
    uptime_seconds: int
    changes: Changes


Report = FullReport | DeltaReport


def difference(before: Observation, after: Observation) -> tuple[ChangeLevel, Changes] | None:
    """Return the changes between two polls, ignoring times, or None if a full report is required."""
    if _POLL_STATUS(before) != _POLL_STATUS(after):
        return None
    old, new = before.instance, after.instance
    if old is None or new is None:
        return (ChangeLevel.NOTHING, ()) if old is new else None
    changed = changed_fields(old, new)
    if new.uptime_seconds > old.uptime_seconds:
        changed = tuple(change for change in changed if change[0] != _UPTIME)
    if not changed:
        return ChangeLevel.NOTHING, ()
    is_moving = all(
        (number in _MOVING and number != _UPTIME)
        or (number == _CHANNELS and _only_positions_changed(old.channels, new.channels))
        for number, _ in changed
    )
    return ChangeLevel.MOVED if is_moving else ChangeLevel.STATE, changed


def _only_positions_changed(old: Sequence[Channel], new: Sequence[Channel]) -> bool:
    return len(old) == len(new) and all(map(_same_state, old, new))


def _same_state(old: Channel, new: Channel) -> bool:
    return bool(_CHANNEL_STATE(old) == _CHANNEL_STATE(new))
