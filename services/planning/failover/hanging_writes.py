"""Warns when a new master has too few semi-sync replicas, so that its commits would block."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.keys import InstanceKey
from services.model.lossless import too_few_acks_warning
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.plan import SemiSync, Step

__all__ = ["blocked_commits_warning", "planned_semi_sync"]


def blocked_commits_warning(master: InstanceKey, semi_sync: SemiSync | None, replicas: int) -> str:
    """Return a warning if commits would block indefinitely with this many semi-sync replicas, or else ""."""
    if semi_sync is None or replicas >= semi_sync.wait_count:
        return ""
    if not semi_sync.wait_no_replica or semi_sync.timeout_ms < LOSSLESS_TIMEOUT_MS:
        return ""
    return too_few_acks_warning(master, semi_sync.wait_count, replicas)


def planned_semi_sync(steps: Sequence[Step]) -> SemiSync | None:
    return next((step.semi_sync for step in reversed(steps) if step.semi_sync is not None), None)
