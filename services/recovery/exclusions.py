"""Reasons against an automatic recovery that last until an operator changes a setting or a registration."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.reasons import DISABLED, NoRecoveryReason, downtimed, switched_off, unmatched
from services.config import Settings, cluster_matches
from services.model.instance import Instance
from services.model.records.registrations import RecoveriesOff
from services.model.topology.tree import Cluster
from services.model.watched_backend import backend_warning

__all__ = ["exclusions"]

_FILTERS = {
    RecoveryKind.DEAD_INTERMEDIATE_MASTER: "RecoverIntermediateMasterClusterFilters",
    RecoveryKind.DEAD_GROUP_MEMBER: "RecoverIntermediateMasterClusterFilters",
    # These have a switch for all clusters.
    RecoveryKind.LOCKED_SEMI_SYNC: "",
    RecoveryKind.EXACT_SEMI_SYNC: "",
    RecoveryKind.SET_WRITEABLE: "",
}
"""The key that includes a cluster, by kind; of the others it is that of masters."""


def exclusions(
    cluster: Cluster,
    finding: ReplicationAnalysis,
    failed: Instance | None,
    settings: Settings,
    *,
    enabled: bool | None,
    off: Collection[RecoveriesOff] = (),
) -> Iterator[NoRecoveryReason]:
    """All that apply, the first is the one to report.

    ``enabled`` is the global switch, None if unknown; ``off`` are the switches with their details.
    """
    if cluster.is_fragment:
        yield NoRecoveryReason(
            "fragment", f"cluster {cluster.name} is a fragment left by an earlier failover"
        )
    if failed is not None and failed.holds_backend and failed.key == cluster.master_key:
        yield NoRecoveryReason(
            "backend", *backend_warning(failed)
        )  # a failover would cut off its own journal
    if enabled is False and all(one.cluster_id for one in off):
        yield DISABLED
    yield from (switched_off(one, cluster) for one in off if one.cluster_id in ("", cluster.id))
    downtime = downtimed(finding, failed, cluster)
    if downtime is not None:
        yield downtime
    filters = _FILTERS.get(finding.recovery, "RecoverMasterClusterFilters")
    if filters and not cluster_matches(getattr(settings, filters), cluster.name, cluster.alias):
        yield unmatched(cluster, filters)
