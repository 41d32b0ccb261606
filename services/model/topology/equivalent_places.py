"""Finds binary log positions on different servers that correspond to the same transactions."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey

Place = tuple[InstanceKey, BinlogCoordinates]


def equivalent_coordinates(instances: Iterable[Instance], place: Place) -> tuple[Place, ...]:
    """Return the other binary log positions that are known to be equivalent to the given one.

    A replica with a stopped SQL thread provides an equivalent pair: the end of its own binary log, and its
    executed position in the source's binary log.
    """
    pairs = [
        ((replica.master_key, replica.exec_coordinates), (replica.key, replica.self_coordinates))
        for replica in instances
        if replica.is_last_check_valid
        and replica.applier_state is ThreadState.STOPPED
        and replica.log_bin_enabled
        and replica.log_replica_updates_enabled
    ]
    equivalents = [place]
    for known in equivalents:  # the list grows during the iteration
        for pair in pairs:
            if known in pair:
                equivalents += [other for other in pair if other not in equivalents]
    return tuple(equivalents[1:])
