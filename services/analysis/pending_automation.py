"""Keeps a finding from asking the DBA for what orchestray is about to do by itself."""

from __future__ import annotations

from dataclasses import replace

from services.analysis.catalog import Severity
from services.analysis.codes import AnalysisCode
from services.analysis.families import Family
from services.analysis.finding import Finding
from services.analysis.policy import AnalysisPolicy
from services.analysis.report import ReplicationAnalysis
from services.model.advice import joined
from services.model.instance import Instance
from services.model.topology.tree import Topology
from services.planning.rejoin.rejoin import stranded_replicas

_WITNESS_SECONDS = 10
"""How long a witness test may take, once the master has been silent for ``UnresponsiveMasterSeconds``."""


def is_witness_test_due(master: Instance, entry: ReplicationAnalysis, policy: AnalysisPolicy) -> bool:
    """Return whether the master has only just failed, and its replicas are about to test that."""
    cluster = entry.cluster_details
    limit = policy.durability(cluster.cluster_name, cluster.cluster_alias).unresponsive_seconds
    return (
        cluster.has_automated_master_recovery
        and entry.severity is Severity.CRITICAL
        and master.last_check_outcome.is_connection_failure
        and entry.count_valid_replicas > 0  # during the test, they neither replicate nor have an error
        and not (entry.actionable or entry.skippable_due_to_downtime or master.maintenance or master.in_group)
        and master.checked_at - max(master.contact_at, master.seen_at) < limit + _WITNESS_SECONDS
    )


def with_policy_state(finding: Finding, family: Family, topology: Topology, *, may_act: bool) -> Finding:
    """Add to the finding of a server outside its cluster what an automatic ``RejoinPolicy`` makes of it."""
    if finding.code not in (AnalysisCode.DEPOSED_MASTER, AnalysisCode.LOST_REPLICA):
        return finding
    server, master = topology.instances[finding.server], topology.instances.get(family.cluster.master_key)
    if not server.is_last_check_valid or server.is_being_rebuilt:
        return finding
    if server.declined_repair:
        return replace(
            finding, detail=joined((f"RejoinPolicy has declined: {server.declined_repair}", finding.detail))
        )
    is_handled = (server.key in family.old_masters and not server.is_replica) or any(
        server in stranded_replicas(tree, topology.instances_of(tree)) for tree in family.trees
    )
    if may_act and is_handled and master is not None and master.is_last_check_valid and not master.read_only:
        return replace(finding, remedy="none: RejoinPolicy is about to repair it", is_pending=True)
    return finding
