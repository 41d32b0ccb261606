"""Defines the reasons why a failure is not recovered, each with the setting, grant or command to fix it."""

from __future__ import annotations

from services.analysis import ReplicationAnalysis
from services.model.advice import Advice, Command, Prose
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.records.recoveries import NOT_MASTER_RECOVERY, Recovery
from services.model.records.registrations import RecoveriesDisabled
from services.model.topology.tree import Cluster

DISABLED = Advice(
    "recoveries are globally disabled",
    Prose("enable them with ", Command("enable-global-recoveries")),
    kind=AdviceKind.DISABLED,
)
OBSERVING = Advice(
    "ObserveOnly is set", "remove it and restart the node to allow changes", kind=AdviceKind.OBSERVE
)
NOT_READ = Advice("the global recovery switch has not been read yet", is_news=False, kind=AdviceKind.DISABLED)


def observe_only_reason(what: str) -> Advice:
    """Return the reason for an action that ObserveOnly prevents. ``what`` is a verb phrase."""
    return Advice(f"{OBSERVING.cause}; otherwise this node would now {what}", kind=OBSERVING.kind)


def recoveries_disabled_reason(off: RecoveriesDisabled, cluster: Cluster) -> Advice:
    if not off.cluster_id:
        return Advice(f"{DISABLED.cause}{off.details}", DISABLED.fix, kind=DISABLED.kind)
    name = cluster.alias or cluster.name
    return Advice(
        f"recoveries of cluster {name} are disabled{off.details}",
        Prose("enable them with ", Command("enable-recoveries", options=f"-a {name}")),
        kind=AdviceKind.DISABLED,
    )


def filter_mismatch_reason(cluster: Cluster, filters: str = "RecoverMasterClusterFilters") -> Advice:
    alias = f" (alias {cluster.alias})" if cluster.alias != cluster.name else ""
    return Advice(
        f"{filters} does not match cluster {cluster.name}{alias}",
        'add a matching entry ("*" matches all clusters) and reload the configuration',
        kind=AdviceKind.FILTER,
    )


def downtimed(finding: ReplicationAnalysis, failed: Instance | None, cluster: Cluster) -> Advice | None:
    """Return the reason if a downtime prevents the recovery, otherwise None.

    A downtime that a recovery set on a lost server is ignored once that server is its cluster's master again.
    The top server of a fragment does not count as a master.
    """
    if not finding.skippable_due_to_downtime:
        return None
    key = finding.analyzed_instance_key
    if failed is None or not failed.is_downtimed:
        return Advice(
            "all its replicas are downtimed",
            Prose("end one of the downtimes, or run ", Command("recover", key)),
            kind=AdviceKind.DOWNTIME,
        )
    is_master = cluster.id and cluster.master_key == key and not cluster.is_fragment
    if failed.is_lost_in_recovery and is_master:
        return None
    until = f" until {failed.downtime_end_timestamp}" if failed.downtime_end_timestamp else ""
    by = f" by {failed.downtime_owner}" if failed.downtime_owner else ""
    reason = f" ({failed.downtime_reason})" if failed.downtime_reason else ""
    return Advice(
        f"it is downtimed{until}{by}{reason}",
        Prose("end it with ", Command("end-downtime", key)),
        kind=AdviceKind.DOWNTIME,
    )


def blocked_by(blocking: Recovery, cluster: Cluster) -> Advice:
    """Return the reason for a block by an earlier recovery, using the cluster's current name."""
    entry, name = blocking.analysis_entry, cluster.alias or cluster.name
    if blocking.recovery_type == NOT_MASTER_RECOVERY:
        earlier = f"{entry.analysis} of {entry.analyzed_instance_key} was repaired"
        blocked = "another automatic repair"
    else:
        earlier = f"cluster {name} failed over from {entry.analyzed_instance_key} to {blocking.successor_key}"
        blocked = "automatic recovery"
    return Advice(
        f"{earlier} at {blocking.recovery_end_timestamp}, and {blocked} is blocked until "
        f"{blocking.blocked_until} (RecoveryPeriodBlockSeconds)",
        Prose("unblock it now with ", Command("ack-cluster-recoveries", options=f"-a {name} -r REASON")),
        kind=AdviceKind.BLOCKED,
    )
