"""Builds the policies for recoveries: promotion rules, hooks and step timeouts."""

from __future__ import annotations

import math
from functools import partial

from services.config import KEYS, EffectiveSettings, Settings, endpoint_matches
from services.config.settings import values_in_use
from services.host import round_trips
from services.integrations.publish.hook_commands import HookKind, HookPolicy
from services.planning.eligibility import PromotionPolicy
from services.planning.timing import Timing
from services.policies.analysis import durability_policy

_SECRETS = tuple(name for name, entry in KEYS.items() if entry.is_secret)
_AHEAD_REPLICA_WAIT_SECONDS = 30


def promotion_policy(settings: EffectiveSettings) -> PromotionPolicy:
    return PromotionPolicy(
        ignores=partial(endpoint_matches, settings.PromotionIgnoreHostnameFilters),
        prevent_cross_data_center=settings.PreventCrossDataCenterMasterFailover,
        prevent_cross_region=settings.PreventCrossRegionMasterFailover,
        fences=bool(settings.FenceProcesses),
        fence_required=settings.FenceProcessesRequired,
        lag_limit_seconds=60 * settings.FailMasterPromotionOnLagMinutes,
        delay_limit_seconds=settings.ReasonableReplicationLagSeconds,
        gives_up_unreachable=gives_up_unreachable(settings),
        lower_version_allowed=settings.LowerReplicaVersionAllowed,
        must_promote_co_master=settings.CoMasterRecoveryMustPromoteOtherCoMaster,
        takeover_lag_seconds=settings.ReasonableMaintenanceReplicationLagSeconds,
        apply_promotion=settings.ApplyMySQLPromotionAfterMasterFailover,
        durability=durability_policy(settings),
        detach_promoted=settings.MasterFailoverDetachReplicaMasterHost,
    )


def gives_up_unreachable(settings: Settings) -> bool:
    return settings.AheadReplicaWaitSeconds is not None


def ahead_replica_wait_seconds(settings: Settings) -> int:
    seconds = settings.AheadReplicaWaitSeconds
    return _AHEAD_REPLICA_WAIT_SECONDS if seconds is None else seconds


def hook_policy(settings: EffectiveSettings) -> HookPolicy:
    values = (secret.reveal() for name in _SECRETS for secret in values_in_use(settings, name))
    return HookPolicy(
        commands={kind: () if settings.ObserveOnly else getattr(settings, kind.value) for kind in HookKind},
        fence_required=settings.FenceProcessesRequired,
        fails_recovery=settings.FailRecoveryOnFailedPostFailoverProcesses,
        interpreter=settings.ProcessesShellCommand,
        seconds=float(settings.HookTimeoutSeconds),
        pre_failover_seconds=float(settings.PreFailoverProcessesTimeoutSeconds),
        asynchronous_seconds=float(settings.HookAsyncTimeoutSeconds),
        rebuild_seconds=float(settings.RebuildTimeoutSeconds),
        output_bytes=settings.HookOutputBytes,
        secrets=frozenset(value for value in values if value),
    )


def timing(settings: EffectiveSettings) -> Timing:
    return Timing(
        reconnect=settings.InstanceHeartbeatMilliseconds / 1000,
        switch=Timing().switch + round_trips.allowance(2),
        connect_replica=Timing().connect_replica + round_trips.allowance(2 * round_trips.LOGIN),
        connect_in_switch=Timing().connect_in_switch + round_trips.allowance(2 * round_trips.LOGIN),
        catch_up=float(settings.ReasonableMaintenanceReplicationLagSeconds),
        no_progress=float(settings.ReasonableReplicationLagSeconds),
        copy=float(settings.RebuildTimeoutSeconds),
        drain_within=(
            float(settings.InstanceBulkOperationsWaitTimeoutSeconds)
            if settings.FailMasterPromotionIfSQLThreadNotUpToDate
            else math.inf
        ),
    )
