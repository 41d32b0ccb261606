"""Decides which replicas may be promoted in failovers, takeovers (also forced), dry runs and rehearsals."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.model.addresses import match_nothing
from services.model.advice import Command
from services.model.binlog_gap import updates_variable
from services.model.durability_policy import UNMANAGED, DurabilityPolicy
from services.model.filters import ignores_only_system_schemas, may_skip_application_rows
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.memory_tables import RECONCILE_MEMORY_TABLES
from services.model.rejoin_state import copy_completion_commands, is_refused_by_source, rebuild_advice
from services.model.topology.merging import has_lossless_settings
from services.planning.compatibility import ReplicationPolicy
from services.planning.fitness import why_closed

_RULES = ("must", "prefer", "neutral", "prefer_not", "must_not")


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionPolicy:
    """The settings that control a promotion. They have the same meaning as in orchestrator."""

    ignores: Callable[[InstanceKey], bool] = match_nothing
    """Returns whether a server matches ``PromotionIgnoreHostnameFilters``."""
    prevent_cross_data_center: bool = False
    prevent_cross_region: bool = False
    lag_limit_seconds: int = 0
    """The lag at failure time that disqualifies a replica (``FailMasterPromotionOnLagMinutes``)."""
    apply_promotion: bool = True
    """Make the successor writable and reset its channel (``ApplyMySQLPromotionAfterMasterFailover``)."""
    detach_promoted: bool = False
    """Detach the successor's channel if it is not reset (``MasterFailoverDetachReplicaMasterHost``)."""
    keeps_surplus: bool = False
    """Keep unapplied relay logs: the master has lost data, so they may hold a transaction's last copy."""
    designated: InstanceKey = NO_KEY
    undrainable: frozenset[InstanceKey] = frozenset()
    """Replicas that have failed to apply their relay logs (failover rule 1)."""
    drained: frozenset[InstanceKey] = frozenset()
    """Replicas without GTID that have applied every complete transaction in their relay logs."""
    unfit: Mapping[InstanceKey, str] = field(default_factory=dict)
    """Replicas that were tried and could not be prepared for promotion, each with the reason."""
    unusable_sources: frozenset[InstanceKey] = frozenset()
    """Replicas that a candidate failed to replicate from."""
    delay_limit_seconds: int = 10
    """The longest SQL delay that a failover waits for (``ReasonableReplicationLagSeconds``)."""
    gives_up_unreachable: bool = False
    """Whether ``AheadReplicaWaitSeconds`` is set, so that only lossless semi-sync waits for a replica."""
    lower_version_allowed: bool = False
    fences: bool = False
    """Whether ``FenceProcesses`` are configured to fence the failed master."""
    fence_required: bool = True
    forced: bool = False
    """Whether an operator accepted the reported loss, overriding failover rules 1, 3 and 10."""
    reopens: bool = False
    """Whether an operator forced the failover, which makes a cluster writable that was set read-only."""
    must_promote_co_master: bool = True
    is_takeover: bool = False
    """Whether this is a planned takeover. The master is still up, so the candidate must be healthy."""
    takeover_lag_seconds: int = 20
    durability: DurabilityPolicy = UNMANAGED
    is_regrouping: bool = False
    """Whether the chosen replica stays a replica, and becomes the source of its siblings."""

    @property
    def may_leave_replicas(self) -> bool:
        """Return whether an operator has allowed a successor whose binary log cannot serve the others."""
        return self.forced or self.reopens

    @property
    def replication(self) -> ReplicationPolicy:
        """Return the compatibility settings. A source's SQL delay is ignored, as promotion removes it."""
        return ReplicationPolicy(
            lower_version_allowed=self.lower_version_allowed, reasonable_maintenance_lag_seconds=math.inf
        )


def promotion_rule_rank(replica: Instance) -> int:
    """Return the rank of the replica's promotion rule, where 0 is the most preferred."""
    return _RULES.index(replica.promotion_rule if replica.promotion_rule in _RULES else "neutral")


def restrict_to_co_master(
    failed: Instance, replicas: Sequence[Instance], policy: PromotionPolicy
) -> PromotionPolicy:
    """Restrict the promotion to the other co-master, if it is writable or the policy requires this."""
    other = next((replica for replica in replicas if replica.key == failed.master_key), None)
    if not failed.is_co_master:
        return policy
    if other is not None and not other.read_only:
        why = f"{other.key}, the other co-master, is writable"
    elif policy.must_promote_co_master and not policy.forced and not _is_ring_broken(failed, other):
        why = f"CoMasterRecoveryMustPromoteOtherCoMaster: only {failed.master_key} may take its place"
    else:
        return policy
    others = {replica.key: why for replica in replicas if replica.key != failed.master_key}
    return replace(policy, unfit={**policy.unfit, **others})


def _is_ring_broken(failed: Instance, other: Instance | None) -> bool:
    """Return whether each co-master refuses the other, as when a restore has brought back an old channel."""
    return other is not None and is_refused_by_source(other) and failed.last_io_errno == other.last_io_errno


def promotion_bans(failed: Instance, replica: Instance, policy: PromotionPolicy, errant: str) -> list[str]:
    """List the reasons why a replica may not replace the failed master, naming any setting responsible."""
    bans = []
    is_imposed = policy.forced and policy.designated == replica.key
    if replica.promotion_rule == "must_not":
        bans.append("promotion rule must_not")
    if commands := copy_completion_commands(replica):
        bans.append(f"has an incomplete copy of the data (once it is complete: {commands})")
    if policy.ignores(replica.key):
        bans.append("matches PromotionIgnoreHostnameFilters")
    if replica.sql_delay_seconds > 0 and not is_imposed:
        bans.append(f"is delayed by {replica.sql_delay_seconds} s")
    bans += _bans_by_settings(failed, replica, policy)
    if not replica.log_bin_enabled:
        bans.append("has no binary log")
    elif not replica.log_replica_updates_enabled and _keeps_a_source(failed, replica, policy):
        bans.append(f"does not log replicated transactions ({updates_variable(replica)} is OFF)")
    if replica.key in policy.unfit:
        bans.append(policy.unfit[replica.key])
    if replica.has_replication_filters and not (is_imposed or tolerates_filters(failed, replica, policy)):
        bans.append(_filter_ban(failed, replica))
    if replica.numbers_anonymous:
        bans.append("assigns GTIDs to anonymous transactions (ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS)")
    if replica.has_several_sources:
        bans.append("has several sources, which would keep writing to it")
    return [*bans, *_takeover_bans(failed, replica, policy, errant)] if policy.is_takeover else bans


def tolerates_filters(failed: Instance, replica: Instance, policy: PromotionPolicy) -> bool:
    """Return whether a filtered replica may be promoted. A lossless cluster promises every write."""
    is_lossless = policy.durability.is_managed or has_lossless_settings(failed)
    is_harmless = ignores_only_system_schemas(replica) and not may_skip_application_rows(replica, failed)
    return is_harmless and not (is_lossless or policy.is_regrouping)


def _filter_ban(failed: Instance, replica: Instance) -> str:
    text = f"has replication filters{f' ({rules})' if (rules := replica.replication_filters) else ''}"
    if ignores_only_system_schemas(replica) and may_skip_application_rows(replica, failed):
        logged = failed.binlog_format or "unknown"
        text += f", which can skip application rows while binlog_format on {failed.key} is {logged}, not ROW"
    return text


def _keeps_a_source(failed: Instance, replica: Instance, policy: PromotionPolicy) -> bool:
    """Return whether the replica will still receive transactions that it must pass on to its own replicas."""
    return policy.is_regrouping or bool(failed.external_channels) or replica.in_group


def _bans_by_settings(failed: Instance, replica: Instance, policy: PromotionPolicy) -> list[str]:
    bans = []
    if policy.prevent_cross_data_center and replica.data_center != failed.data_center:
        where = "in another data center" if failed.data_center else "the master's data center is unknown"
        bans.append(f"PreventCrossDataCenterMasterFailover: {where}")
    if policy.prevent_cross_region and replica.region != failed.region:
        where = "in another region" if failed.region else "the master's region is unknown"
        bans.append(f"PreventCrossRegionMasterFailover: {where}")
    lag_seconds = _lag_at_failure(failed, replica)
    if 0 < policy.lag_limit_seconds <= lag_seconds:
        bans.append(f"FailMasterPromotionOnLagMinutes: lagged by {lag_seconds} s")
    return bans


def _lag_at_failure(failed: Instance, replica: Instance) -> int:
    """Return the replica's lag in seconds, excluding the time for which the master has been down."""
    outage_seconds = max(0.0, replica.checked_at - failed.seen_at) if failed.seen_at else 0.0
    return int((replica.replication_lag_seconds or 0) - outage_seconds)


def why_too_far_behind(candidate: Instance, policy: PromotionPolicy) -> str:
    lag, max_lag = candidate.replication_lag_seconds or 0, policy.takeover_lag_seconds
    if lag <= max_lag:
        return ""
    return f"lags by {lag} s, more than ReasonableMaintenanceReplicationLagSeconds ({max_lag} s)"


def _takeover_bans(
    master: Instance, replica: Instance, policy: PromotionPolicy, errant: str
) -> Iterator[str]:
    """Yield the problems that block a planned takeover, but that a failover has to tolerate."""
    if master.is_replica and master.master_key != replica.key:
        yield f"{master.key} replicates from {master.master_key}: only its co-master can take over"
    if replica.is_downtimed:
        yield "is downtimed"
    if not replica.is_last_check_valid:
        yield f"is unreachable: {replica.last_check_error or 'not polled yet'}"
    elif not replica.replication_running:
        why = replica.last_io_error or replica.last_sql_error or "start its replication first"
        yield f"does not replicate: {why}"
    elif replica.replication_lag_seconds is None:
        yield "reports no replication lag"
    elif behind := why_too_far_behind(replica, policy):
        yield behind
    if closed := why_closed(replica):
        yield closed
    if not replica.read_only:
        yield "is writable: make it read-only first"
    if errant := replica.gtid_errant or (errant if replica.using_mariadb_gtid else ""):
        inject = f"run {Command('gtid-errant-inject-empty', replica.key)}, or "
        fix = ("" if replica.is_mariadb else inject) + rebuild_advice(replica)
        if replica.memory_loss is not None and replica.memory_loss.gtids and replica.memory_loss.tables:
            fix = f"run {Command(RECONCILE_MEMORY_TABLES, replica.key)}"
        yield f"has errant transactions, which all replicas would receive: {errant} ({fix})"


def replicates_by_gtid(replica: Instance) -> bool:
    if replica.is_mariadb:
        return replica.using_mariadb_gtid
    return replica.using_oracle_gtid and replica.gtid_mode == "ON"
