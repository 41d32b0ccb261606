"""A server's progress: the few values that change between two polls while its state stays the same."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields
from operator import attrgetter
from typing import Any

from msgspec import structs

from services.model.channel import Channel
from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.instance import Instance
from services.model.instance_fields import comparison_without
from services.model.value import Value


class _ChannelProgress(Value, frozen=True, array_like=True, gc=False):
    read_coordinates: BinlogCoordinates
    exec_coordinates: BinlogCoordinates
    relaylog_coordinates: BinlogCoordinates
    retrieved_gtid_set: str
    gtid_io_pos: str
    seconds_behind_master: int | None


class Progress(Value, frozen=True, array_like=True, gc=False):
    """The values of the `Instance` fields with these names. The uptime always changes, and is kept apart."""

    self_coordinates: BinlogCoordinates = NO_COORDINATES
    executed_gtid_set: str = ""
    gtid_binlog_state: str = ""
    gtid_slave_pos: str = ""
    gtid_purged: str = ""
    gtid_binlog_start: str = ""
    semi_sync_master_no_tx: int = 0
    read_coordinates: BinlogCoordinates = NO_COORDINATES
    exec_coordinates: BinlogCoordinates = NO_COORDINATES
    relaylog_coordinates: BinlogCoordinates = NO_COORDINATES
    retrieved_gtid_set: str = ""
    gtid_io_pos: str = ""
    seconds_behind_master: int | None = None
    replication_lag_seconds: int | None = None
    channels: tuple[_ChannelProgress, ...] | None = None
    """None in the common case of a sole channel with the positions above."""


_OWN_NAMES = Progress.__struct_fields__[:-1]
_CHANNEL_NAMES = _ChannelProgress.__struct_fields__
MOVING_FIELDS = frozenset({*_OWN_NAMES, "uptime_seconds"})
"""The fields that change in normal operation. A ``channels`` change limited to these fields counts too."""
POLL_TIME_FIELDS = (
    "checked_at", "seen_at", "received_at", "last_seen_timestamp", "last_discovery_latency_ns",
    "binlog_coordinates_stale_seconds",
)  # fmt: skip
ROUTINE_FIELDS = MOVING_FIELDS | {
    *POLL_TIME_FIELDS,
    "channels",
    "is_up_to_date",
    "is_recently_checked",
    "problems",
}
"""All fields that a quiet poll or the passage of time can change, except the errant transactions."""

_own_values, _channel_values = attrgetter(*_OWN_NAMES), attrgetter(*_CHANNEL_NAMES)
_log_positions = attrgetter("self_coordinates", "read_coordinates", "relaylog_coordinates")
_channel_state = attrgetter(*(field.name for field in fields(Channel) if field.name not in _CHANNEL_NAMES))
_has_same_state = comparison_without(MOVING_FIELDS | {"channels"})


def progress_of(instance: Instance) -> Progress:
    channels = instance.channels
    if len(channels) == 1 and _channel_values(channels[0]) == _channel_values(instance):
        return Progress(*_own_values(instance))
    listed = tuple(_ChannelProgress(*_channel_values(channel)) for channel in channels)
    return structs.replace(Progress(*_own_values(instance)), channels=listed)


def progress_fields(instance: Instance, progress: Progress) -> dict[str, Any]:
    """Return the changes that give the instance this progress."""
    changes, channels = structs.asdict(progress), instance.channels
    listed = (progress,) if progress.channels is None else progress.channels
    changes["channels"] = tuple(map(_with_progress, channels, listed, strict=False)) + channels[len(listed) :]
    return changes


def _with_progress(channel: Channel, progress: Progress | _ChannelProgress) -> Channel:
    return structs.replace(
        channel,
        read_coordinates=progress.read_coordinates,
        exec_coordinates=progress.exec_coordinates,
        relaylog_coordinates=progress.relaylog_coordinates,
        retrieved_gtid_set=progress.retrieved_gtid_set,
        gtid_io_pos=progress.gtid_io_pos,
        seconds_behind_master=progress.seconds_behind_master,
    )


def has_gone_back(before: Progress, after: Progress) -> bool:
    """Return whether a log position has shrunk, as when a log is reset or a relay log is discarded."""
    for old, new in zip(_log_positions(before), _log_positions(after), strict=True):
        if (
            new.log_pos < old.log_pos
            if new.log_file == old.log_file
            else _is_less(new.log_file, old.log_file)
        ):
            return True
    return _is_less(after.retrieved_gtid_set, before.retrieved_gtid_set) or _is_less(
        after.gtid_io_pos, before.gtid_io_pos
    )


def _is_less(text: str, other: str) -> bool:
    """Compare two texts that differ in one number."""
    return text < other if len(text) == len(other) else len(text) < len(other)


def differs_only_in_progress(old: Instance, new: Instance) -> bool:
    """Return whether two instances are equal apart from their `Progress` and uptime."""
    return _has_same_state(old, new) and _have_same_state(old.channels, new.channels)


def _have_same_state(old: Sequence[Channel], new: Sequence[Channel]) -> bool:
    return list(map(_channel_state, old)) == list(map(_channel_state, new))
