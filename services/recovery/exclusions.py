"""Finds the settings and registrations, such as filters and downtimes, that rule out automatic recovery."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.analysis.no_recovery_reasons import (
    DISABLED,
    downtimed,
    filter_mismatch_reason,
    recoveries_disabled_reason,
)
from services.config import Settings, cluster_matches
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.records.registrations import RecoveriesDisabled
from services.model.topology.tree import Cluster
from services.model.watched_backend import backend_warning

_FILTERS = {
    RecoveryKind.DEAD_INTERMEDIATE_MASTER: "RecoverIntermediateMasterClusterFilters",
    RecoveryKind.DEAD_GROUP_MEMBER: "RecoverIntermediateMasterClusterFilters",
    # These kinds are enabled by a global setting instead of a filter.
    RecoveryKind.LOCKED_SEMI_SYNC: "",
    RecoveryKind.EXACT_SEMI_SYNC: "",
    RecoveryKind.SET_WRITEABLE: "",
}
"""The cluster filter setting for each kind of recovery. Other kinds use ``RecoverMasterClusterFilters``."""


def exclusions(
    cluster: Cluster,
    finding: ReplicationAnalysis,
    failed: Instance | None,
    settings: Settings,
    *,
    enabled: bool | None,
    off: Collection[RecoveriesDisabled] = (),
) -> Iterator[Advice]:
    """Yield every reason that rules out an automatic recovery. Callers report the first.

    ``enabled`` is the global recovery switch, or None if unknown. ``off`` lists where recovery is disabled.
    """
    if cluster.is_fragment:
        yield Advice(
            f"cluster {cluster.name} is a fragment left by an earlier failover", kind=AdviceKind.FRAGMENT
        )
    if failed is not None and failed.holds_backend and failed.key == cluster.master_key:
        # A failover would lose access to its own journal.
        yield Advice(*backend_warning(failed), kind=AdviceKind.BACKEND)
    if enabled is False and all(switch.cluster_id for switch in off):
        yield DISABLED
    yield from (
        recoveries_disabled_reason(switch, cluster) for switch in off if switch.cluster_id in ("", cluster.id)
    )
    downtime = downtimed(finding, failed, cluster)
    if downtime is not None:
        yield downtime
    filters = _FILTERS.get(finding.recovery, "RecoverMasterClusterFilters")
    if filters and not cluster_matches(getattr(settings, filters), cluster.name, cluster.alias):
        yield filter_mismatch_reason(cluster, filters)
