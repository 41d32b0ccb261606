"""What a probe sends of a poll: the whole result, or what has moved since the last one that it sent. Pure.

Most polls find nothing new, or only positions that moved. Both sides number the results, so that a difference
is never applied to another result than the one that it was made from.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from enum import IntEnum
from itertools import compress
from operator import attrgetter, is_not
from typing import Any, NamedTuple

from services.model.channel import Channel
from services.model.fast_pickle import fast_pickle
from services.model.instance import Instance, Observation

__all__ = [
    "MOVING_FIELDS",
    "Changes",
    "Difference",
    "News",
    "Report",
    "WholeReport",
    "difference",
]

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
"""Fields that change while a server merely works. ``channels`` counts as one if only these fields differ in
them."""

_NAMES = tuple(field.name for field in fields(Instance))
_UPTIME, _CHANNELS = _NAMES.index("uptime_seconds"), _NAMES.index("channels")
_MOVING = frozenset(map(_NAMES.index, MOVING_FIELDS))
_NUMBERS = range(len(_NAMES))
_VALUES = attrgetter(*_NAMES)
_STATE_OF_CHANNEL = attrgetter(
    *(field.name for field in fields(Channel) if field.name not in _MOVING_IN_CHANNELS)
)
_OF_THE_POLL = attrgetter(
    "outcome", "error", "errno", "partial_success", "own_key", "detected_fields", "commit_wait"
)

Changes = tuple[tuple[int, Any], ...]
"""Fields of an instance, each by its number, with the new value."""


class News(IntEnum):
    """How much a poll has found."""

    NOTHING = 0
    MOVED = 1
    """Only `MOVING_FIELDS` differ: nothing depends on it at once."""
    STATE = 2


@fast_pickle
@dataclass(frozen=True, slots=True)
class WholeReport:
    """Everything that a poll found: the first of a server, and whenever its state has changed."""

    number: int
    observation: Observation


class Difference(NamedTuple):
    """What has moved since the poll with the number ``base``; ``changes`` may be empty.

    The uptime is here because it always differs.
    """

    base: int
    number: int
    age_seconds: float
    latency_seconds: float
    uptime_seconds: int
    changes: Changes


Report = WholeReport | Difference


def difference(before: Observation, after: Observation) -> tuple[News, Changes] | None:
    """What differs, except times; None if ``after`` has to be sent whole."""
    if _OF_THE_POLL(before) != _OF_THE_POLL(after):
        return None
    old, new = before.instance, after.instance
    if old is None or new is None:
        return (News.NOTHING, ()) if old is new else None
    old_values, new_values = _VALUES(old), _VALUES(new)
    # Equal values are mostly the same objects: those need no comparison.
    changed = [
        number
        for number in compress(_NUMBERS, map(is_not, old_values, new_values))
        if old_values[number] != new_values[number]
        and (number != _UPTIME or new.uptime_seconds < old.uptime_seconds)
    ]
    if not changed:
        return News.NOTHING, ()
    is_moving = all(
        (number in _MOVING and number != _UPTIME)
        or (number == _CHANNELS and _only_moved(old.channels, new.channels))
        for number in changed
    )
    return (
        News.MOVED if is_moving else News.STATE,
        tuple((number, new_values[number]) for number in changed),
    )


def _only_moved(old: Sequence[Channel], new: Sequence[Channel]) -> bool:
    return len(old) == len(new) and all(map(_same_state, old, new))


def _same_state(old: Channel, new: Channel) -> bool:
    return bool(_STATE_OF_CHANNEL(old) == _STATE_OF_CHANNEL(new))
