"""The warning for a new master whose commits wait for semi-sync replicas that it does not have."""

from __future__ import annotations

from services.planning.plan import SemiSync
from services.topology.keys import InstanceKey
from services.topology.merging import LOSSLESS_TIMEOUT_MS

__all__ = ["hanging_writes"]


def hanging_writes(master: InstanceKey, semi_sync: SemiSync | None, replicas: int) -> str:
    """Empty if so many acknowledging replicas are enough, or if the master stops waiting for them."""
    if semi_sync is None or replicas >= semi_sync.wait_count:
        return ""
    if not semi_sync.wait_no_replica or semi_sync.timeout_ms < LOSSLESS_TIMEOUT_MS:
        return ""
    return (
        f"writes on {master} will hang: its semi-sync wait count is {semi_sync.wait_count}, and "
        f"{replicas or 'none'} of its replicas can acknowledge; add a replica, or disable semi-sync: "
        f"`orchestray -c disable-semi-sync-master -i {master}`"
    )
