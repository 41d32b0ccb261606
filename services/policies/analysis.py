"""Builds the policies for analysing and displaying a topology.

This module imports only pure packages and the configuration, so that ``orchestray analyze`` starts quickly.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any, cast

from services.analysis.policy import AnalysisPolicy
from services.config import EffectiveSettings, Settings, cluster_matches, hostname_matches
from services.config.filters import cluster_overrides
from services.config.settings import values_in_use
from services.config.values import FrozenMap
from services.model.addresses import endpoint_matches
from services.model.durability_policy import DurabilityPolicy
from services.model.keys import InstanceKey
from services.model.topology.render import RenderPolicy
from services.model.topology.tree import TreePolicy
from services.planning.compatibility import ReplicationPolicy
from services.policies.logins import login


def render_policy(settings: Settings) -> RenderPolicy:
    lag_seconds = settings.ReasonableMaintenanceReplicationLagSeconds
    return RenderPolicy(reasonable_maintenance_replication_lag_seconds=lag_seconds)


def tree_policy(settings: Settings) -> TreePolicy:
    return TreePolicy(
        instance_poll_seconds=settings.InstancePollSeconds,
        reasonable_replication_lag_seconds=settings.ReasonableReplicationLagSeconds,
        aliases_by_name=tuple(settings.ClusterNameToAlias.items()),
    )


def analysis_policy(settings: Settings, hostname: str = "", token: str = "") -> AnalysisPolicy:
    """Build the analysis policy. ``hostname`` and ``token`` identify this node in analysis results."""
    return AnalysisPolicy(
        instance_poll_seconds=settings.InstancePollSeconds,
        reasonable_instance_check_seconds=settings.ReasonableInstanceCheckSeconds,
        reasonable_replication_lag_seconds=settings.ReasonableReplicationLagSeconds,
        reasonable_locked_semi_sync_master_seconds=settings.ReasonableLockedSemiSyncMasterSeconds,
        stuck_commit_seconds=settings.StuckCommitSeconds,
        reduce_analysis_count=settings.ReduceReplicationAnalysisCount,
        enforce_exact_semi_sync=settings.EnforceExactSemiSyncReplicas,
        recover_non_writeable_master=settings.RecoverNonWriteableMaster,
        # Use partial rather than closures, because policies are sent to other processes.
        configured_user=partial(_configured_user, settings),
        ignores_hostname=partial(hostname_matches, settings.RecoveryIgnoreHostnameFilters),
        ignores_problems=partial(endpoint_matches, settings.ProblemIgnoreHostnameFilters),
        recovers_master=partial(cluster_matches, settings.RecoverMasterClusterFilters),
        recovers_intermediate_master=partial(
            cluster_matches, settings.RecoverIntermediateMasterClusterFilters
        ),
        reports_deposed=partial(_reports_deposed, settings.RejoinPolicy, settings.ClusterSettings),
        has_rebuild_hook=partial(
            _is_set, "RebuildProcesses", bool(settings.RebuildProcesses), settings.ClusterSettings
        ),
        tests_logins=partial(
            _is_set, "TestReplicationLogins", settings.TestReplicationLogins, settings.ClusterSettings
        ),
        rejoins=partial(_rejoins, settings.RejoinPolicy, settings.ClusterSettings),
        durability=partial(
            _durability, durability_policy(cast("EffectiveSettings", settings)), settings.ClusterSettings
        ),
        returns_replicas=bool(values_in_use(settings, "RejoinPolicy") & {"auto", "rebuild"}),
        replication=replication_policy(cast("EffectiveSettings", settings)),
        processing_node_hostname=hostname,
        processing_node_token=token,
    )


_ByCluster = FrozenMap[FrozenMap[Any]]
"""The value of ``ClusterSettings``. Using `settings_for` instead would put passwords into the policy."""


def _reports_deposed(policy: str, by_cluster: _ByCluster, name: str, alias: str) -> bool:
    return bool(cluster_overrides(by_cluster, name, alias).get("RejoinPolicy", policy) != "none")


def _rejoins(policy: str, by_cluster: _ByCluster, name: str, alias: str) -> bool:
    return cluster_overrides(by_cluster, name, alias).get("RejoinPolicy", policy) in ("auto", "rebuild")


def _is_set(key: str, default: bool, by_cluster: _ByCluster, name: str, alias: str) -> bool:
    return bool(cluster_overrides(by_cluster, name, alias).get(key, default))


def _durability(default: DurabilityPolicy, by_cluster: _ByCluster, name: str, alias: str) -> DurabilityPolicy:
    overrides = cluster_overrides(by_cluster, name, alias)
    if not overrides:
        return default
    return replace(
        default,
        name=overrides.get("DurabilityPolicy", default.name),
        may_continue=overrides["OnLastReplicaLost"] == "continue"
        if "OnLastReplicaLost" in overrides
        else default.may_continue,
        unresponsive_seconds=overrides.get("UnresponsiveMasterSeconds", default.unresponsive_seconds),
        moves_events=overrides.get("MoveScheduledEvents", default.moves_events),
    )


def durability_policy(settings: EffectiveSettings) -> DurabilityPolicy:
    return DurabilityPolicy(
        name=settings.DurabilityPolicy,
        may_continue=settings.OnLastReplicaLost == "continue",
        uses_priorities=bool(settings.DetectSemiSyncEnforcedQuery),
        is_exact=settings.EnforceExactSemiSyncReplicas,
        lag_seconds=settings.ReasonableReplicationLagSeconds,
        unresponsive_seconds=settings.UnresponsiveMasterSeconds,
        moves_events=settings.MoveScheduledEvents,
    )


def _configured_user(settings: Settings, key: InstanceKey) -> str:
    return login(settings).account_for(key).user


def replication_policy(settings: EffectiveSettings) -> ReplicationPolicy:
    return ReplicationPolicy(
        verify_filters=settings.VerifyReplicationFilters,
        lower_version_allowed=settings.LowerReplicaVersionAllowed,
        reasonable_maintenance_lag_seconds=settings.ReasonableMaintenanceReplicationLagSeconds,
    )
