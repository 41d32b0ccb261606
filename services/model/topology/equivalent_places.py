"""Places in the binary logs of several servers at which the same transactions end."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey

__all__ = ["equivalent_places"]

Place = tuple[InstanceKey, BinlogCoordinates]


def equivalent_places(instances: Iterable[Instance], place: Place) -> tuple[Place, ...]:
    """The other places that are known to be equivalent to ``place``.

    A replica shows one while its applier stands still: the end of its own binary log, and the place that it
    has reached in that of its source.
    """
    pairs = [
        ((one.master_key, one.exec_coordinates), (one.key, one.self_coordinates))
        for one in instances
        if one.is_last_check_valid
        and one.applier_state is ThreadState.STOPPED
        and one.log_bin_enabled
        and one.log_replica_updates_enabled
    ]
    found = [place]
    for known in found:  # grows while it is walked
        for pair in pairs:
            if known in pair:
                found += [other for other in pair if other not in found]
    return tuple(found[1:])
