"""Lists clusters that ``RecoverMasterClusterFilters`` excludes from automatic recovery."""

from __future__ import annotations

from services.analysis.policy import AnalysisPolicy
from services.model.plurals import name_list
from services.model.topology.tree import Topology


def excluded_clusters_warning(topology: Topology, policy: AnalysisPolicy) -> str:
    """Return one warning for all such clusters, or "". Masters without replicas cannot fail over anyway."""
    names = [
        cluster.alias or cluster.name
        for cluster in topology.clusters
        if topology.replicas_of(cluster.master_key)
        and not cluster.is_fragment
        and not policy.recovers_master(cluster.name, cluster.alias)
    ]
    if not names:
        return ""
    return (
        "no automatic master recovery, because RecoverMasterClusterFilters does not match: "
        f"{name_list(names)}"
    )
