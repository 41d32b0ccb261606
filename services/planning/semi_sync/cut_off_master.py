"""Infers from the replicas' polls whether a master that this node cannot reach is still committing."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.instance import Instance
from services.planning.failover.frozen_cluster import acknowledges, is_receiving

__all__ = ["count_active_acknowledgers", "is_cut_off"]

_CUT_OFF_AFTER_SECONDS = 10
"""By default, a dead master has been replaced by then, so no plan delays its failover."""
_STALLED_AFTER_SECONDS = 5


def is_cut_off(master: Instance) -> bool:
    is_silent = master.last_check_outcome.is_timeout and bool(master.seen_at)
    return is_silent and master.checked_at - master.seen_at >= _CUT_OFF_AFTER_SECONDS


def count_active_acknowledgers(replicas: Sequence[Instance]) -> int:
    """Count the semi-sync replicas that still receive events, and unreachable ones while any replica does.

    A running IO thread proves nothing: it notices a partition only after ``replica_net_timeout``.
    """
    active = [
        replica
        for replica in replicas
        if is_receiving(replica) and replica.seen_at - replica.received_at < _STALLED_AFTER_SECONDS
    ]
    unknown = [replica for replica in replicas if replica.last_check_outcome.is_timeout] if active else []
    return sum(map(acknowledges, (*active, *unknown)))
