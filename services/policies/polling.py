"""Builds the policies for polling servers: login, probe queries and inventory filters."""

from __future__ import annotations

import math
from functools import partial

from services.config import Settings, endpoint_matches, settings_for
from services.config.settings import values_in_use
from services.model.classification import ClassificationPolicy
from services.model.topology.name_table import NamePolicy
from services.monitoring.policy import InventoryPolicy
from services.mysql.polling.classification import ClassifyingQueries
from services.mysql.polling.instance_from_answers import DiscoveryPolicy
from services.mysql.watching.watcher import WatchPolicy
from services.policies.analysis import analysis_policy, tree_policy
from services.policies.logins import login

__all__ = ["inventory_policy", "login", "watch_policy"]

_PING_SECONDS = {0: 0.08, 1: 0.08, 2: 0.25}
"""The ping timeout for a short ``UnresponsiveMasterSeconds``. Witnesses need the last second of it."""


def watch_policy(settings: Settings) -> WatchPolicy:
    return WatchPolicy(
        poll=float(settings.InstancePollSeconds),
        heartbeat=settings.InstanceHeartbeatMilliseconds / 1000,
        urgent_ping_timeout=_PING_SECONDS.get(
            min(values_in_use(settings, "UnresponsiveMasterSeconds")), math.inf
        ),
        connect_timeout=float(settings.MySQLConnectTimeoutSeconds),
        read_timeout=float(settings.MySQLDiscoveryReadTimeoutSeconds),
        stuck_after=float(settings.StuckCommitSeconds),
        lifetime=float(settings.MySQLConnectionLifetimeSeconds),
        dead_factor=settings.DeadInstancePollSecondsMultiplyFactor,
        dead_max=float(settings.DeadInstancePollSecondsMax),
        dead_at_once=settings.DeadInstanceDiscoveryMaxConcurrency,
        queries=_classifying_queries(settings),
        names=_name_policy(settings),
        discovery=_discovery_policy(settings),
    )


def _discovery_policy(settings: Settings) -> DiscoveryPolicy:
    return DiscoveryPolicy(
        ignored_users=settings.DiscoveryIgnoreReplicationUsernameFilters,
        external_sources=settings.ExternalSourceFilters,
        has_credentials=settings.has_replication_account,
        watches_events=True in values_in_use(settings, "MoveScheduledEvents"),
        watches_acknowledgements=values_in_use(settings, "DurabilityPolicy") != {"unmanaged"},
    )


def _name_policy(settings: Settings) -> NamePolicy:
    return NamePolicy(
        method=settings.HostnameResolveMethod,
        own_method=settings.MySQLHostnameResolveMethod,
        replacements=tuple(settings.HostnameReplacements.items()),
        reject=settings.RejectHostnameResolvePattern,
        expiry_seconds=60.0 * max(1, settings.ExpiryHostnameResolvesMinutes),
    )


def _classifying_queries(settings: Settings) -> ClassifyingQueries:
    return ClassifyingQueries(
        replication_lag_seconds=settings.ReplicationLagQuery,
        data_center=settings.DetectDataCenterQuery,
        region=settings.DetectRegionQuery,
        physical_environment=settings.DetectPhysicalEnvironmentQuery,
        instance_alias=settings.DetectInstanceAliasQuery,
        suggested_cluster_alias=settings.DetectClusterAliasQuery,
        detected_cluster_domain=settings.DetectClusterDomainQuery,
        detected_promotion_rule=settings.DetectPromotionRuleQuery,
        semi_sync_priority=settings.DetectSemiSyncEnforcedQuery,
        using_pseudo_gtid=settings.DetectPseudoGTIDQuery,
    )


def inventory_policy(settings: Settings, hostname: str = "", token: str = "") -> InventoryPolicy:
    # Use partial rather than closures, because policies are sent to other processes.
    return InventoryPolicy(
        tree=tree_policy(settings),
        analysis=analysis_policy(settings, hostname, token),
        classification=_classification_policy(settings),
        poll_seconds=float(settings.InstancePollSeconds),
        ignores_host=partial(
            endpoint_matches, (*settings.DiscoveryIgnoreHostnameFilters, *settings.ExternalSourceFilters)
        ),
        ignores_replica=partial(endpoint_matches, settings.DiscoveryIgnoreReplicaHostnameFilters),
        ignores_master=partial(endpoint_matches, settings.DiscoveryIgnoreMasterHostnameFilters),
        names=_name_policy(settings),
        ignores_user=_discovery_policy(settings).ignores_user,
        logs_ignored_users=settings.EnableDiscoveryFiltersLogs,
        absent_seconds=partial(_absent_seconds, settings),
    )


def _absent_seconds(settings: Settings, name: str, alias: str) -> float:
    return float(settings_for(settings, name, alias).AbsentReplicaSeconds)


def _classification_policy(settings: Settings) -> ClassificationPolicy:
    return ClassificationPolicy(
        data_center=settings.DataCenterPattern,
        region=settings.RegionPattern,
        physical_environment=settings.PhysicalEnvironmentPattern,
        queried=frozenset(_classifying_queries(settings).non_lag_queries),
    )
