"""Serializes clusters as the ``ClusterInfo`` objects of the API."""

from __future__ import annotations

from api.wire.json_types import ClusterInfo
from services.analysis.report import ClusterDetails
from services.config import Settings, cluster_matches
from services.model.topology.tree import Cluster


def cluster_to_wire(cluster: Cluster, settings: Settings) -> ClusterInfo:
    filters = (settings.RecoverMasterClusterFilters, settings.RecoverIntermediateMasterClusterFilters)
    # A cluster fragment is never recovered automatically, even if it matches the filters.
    masters, intermediate_masters = (
        not cluster.is_fragment and cluster_matches(names, cluster.name, cluster.alias) for names in filters
    )
    return {
        "ClusterName": cluster.name,
        "ClusterAlias": cluster.alias,
        "ClusterDomain": cluster.domain,
        "CountInstances": len(cluster.instance_keys),
        "HeuristicLag": 0,
        "HasAutomatedMasterRecovery": masters,
        "HasAutomatedIntermediateMasterRecovery": intermediate_masters,
    }


def cluster_details_to_wire(details: ClusterDetails) -> ClusterInfo:
    return {
        "ClusterName": details.cluster_name,
        "ClusterAlias": details.cluster_alias,
        "ClusterDomain": details.cluster_domain,
        "CountInstances": details.count_instances,
        "HeuristicLag": details.heuristic_lag,
        "HasAutomatedMasterRecovery": details.has_automated_master_recovery,
        "HasAutomatedIntermediateMasterRecovery": details.has_automated_intermediate_master_recovery,
    }
