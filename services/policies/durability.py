"""The durability policy of a cluster."""

from __future__ import annotations

from services.config import EffectiveSettings
from services.topology.durability import DurabilityPolicy

__all__ = ["durability_policy"]


def durability_policy(settings: EffectiveSettings) -> DurabilityPolicy:
    return DurabilityPolicy(
        name=settings.DurabilityPolicy,
        may_continue=settings.OnLastReplicaLost == "continue",
        uses_priorities=bool(settings.DetectSemiSyncEnforcedQuery),
        is_exact=settings.EnforceExactSemiSyncReplicas,
        lag_seconds=settings.ReasonableReplicationLagSeconds,
        moves_events=settings.MoveScheduledEvents,
    )
