"""Infers from the replicas' polls which of them still reach a master that this node cannot reach."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.instance import Instance, ThreadState
from services.model.instance_fields import with_fields
from services.planning.failover.frozen_cluster import is_receiving

__all__ = ["is_cut_off", "with_dead_connections"]

_CUT_OFF_AFTER_SECONDS = 10
"""By default, a dead master has been replaced by then, so no plan delays its failover."""
_STALLED_AFTER_SECONDS = 5


def is_cut_off(master: Instance) -> bool:
    is_silent = master.last_check_outcome.is_timeout and bool(master.seen_at)
    return is_silent and master.checked_at - master.seen_at >= _CUT_OFF_AFTER_SECONDS


def with_dead_connections(master: Instance, cluster: Sequence[Instance]) -> list[Instance]:
    """Mark replicas that have stalled behind a sibling as disconnected. They notice only after a timeout."""
    direct = [server for server in cluster if server.master_key == master.key and is_receiving(server)]
    furthest = max(map(_received_position, direct), default=(0, 0))
    dead = {
        replica.key
        for replica in direct
        if _received_position(replica) < furthest
        and replica.seen_at - replica.received_at >= _STALLED_AFTER_SECONDS
    }
    return [
        with_fields(server, {"receiver_state": ThreadState.OTHER}) if server.key in dead else server
        for server in cluster
    ]


def _received_position(replica: Instance) -> tuple[int, int]:
    return replica.read_coordinates.file_number or 0, replica.read_coordinates.log_pos
