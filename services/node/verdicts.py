"""Gathers what a verdict needs besides the polls: the outlook, the running operations and the settings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from services.analysis import ReplicationAnalysis
from services.analysis.families import Family
from services.analysis.outlook_findings import NO_PROSPECT, Prospect
from services.analysis.planned_work import PlannedWork, SlowSwitch
from services.analysis.policy import AnalysisPolicy
from services.analysis.remedies import RemedyChecker
from services.analysis.verdict import Verdict, judge
from services.config import Settings, settings_for
from services.healing.rebuild_planner import cluster_id_of_lock_key
from services.host.times import utc_now
from services.model.advice_kinds import AdviceKind
from services.model.keys import InstanceKey
from services.model.records.recoveries import OPERATION, Recovery
from services.model.topology.tree import Cluster, Topology
from services.monitoring.inventory import Inventory
from services.node.slow_switches import is_switch, read_slow_switches
from services.planning.operations.kinds import kind_of
from services.policies.operations import operation_policy
from services.recovery.failover.outlook import Effect, Outlook, RecoveryBlockers
from services.store.errors import StoreError
from services.store.store import Store


async def read_stored_blockers(store: Store) -> RecoveryBlockers:
    """Read the recoveries and switches that could block a recovery, or the error of the store."""
    try:
        recoveries = await store.recoveries.holding(utc_now())
        return RecoveryBlockers(
            recoveries=recoveries,
            slow_switches=await read_slow_switches(store, recoveries, utc_now()),
            off=await store.registrations.recoveries_off(utc_now()),
        )
    except StoreError as error:
        return RecoveryBlockers(store_error=str(error))


def running_changes(holding: RecoveryBlockers) -> dict[str, list[Recovery]]:
    """Return the running recoveries and operations by cluster id, without those of durability policies."""
    running: dict[str, list[Recovery]] = {}
    for run in holding.recoveries:
        if run.is_running and not kind_of(run.type).is_policy_change:
            lock_key = run.analysis_entry.cluster_id
            running.setdefault(cluster_id_of_lock_key(lock_key) or lock_key, []).append(run)
    return running


def may_act(cluster: Cluster, settings: Settings, holding: RecoveryBlockers) -> bool:
    """Return whether a leader is able and allowed to change the cluster by itself."""
    is_off = holding.enabled is False or any(switch.cluster_id in ("", cluster.id) for switch in holding.off)
    return bool(holding.acting) and not (is_off or settings.ObserveOnly or holding.store_error)


def verdict_of(
    family: Family,
    topology: Topology,
    entries: Mapping[InstanceKey, ReplicationAnalysis],
    policy: AnalysisPolicy,
    *,
    outlook: Outlook | None,
    running: Mapping[str, list[Recovery]],
    slow_switches: Mapping[str, SlowSwitch] | None = None,
    is_automatic: bool = False,
) -> Verdict:
    """Judge a cluster. The commands in the result have not been checked yet."""
    runs = running.get(family.cluster.id, [])
    if len(family.cluster.instance_keys) == 1:  # a new server's rebuild belongs to the cluster that it joins
        elsewhere = (run for others in running.values() for run in others if run.recovery_type == OPERATION)
        own = family.cluster.master_key
        runs = [*runs, *(run for run in elsewhere if run.analysis_entry.analyzed_instance_key == own)]
    work = PlannedWork(
        is_automatic=is_automatic,
        is_switching=any(map(is_switch, runs)),
        slow_switch=next(filter(None, ((slow_switches or {}).get(run.uid) for run in runs)), None),
        subjects=frozenset(
            run.analysis_entry.analyzed_instance_key for run in runs if run.recovery_type == OPERATION
        ),
    )
    prospect = NO_PROSPECT if outlook is None else _prospect_of(outlook)
    return judge(family, topology, entries, policy, prospect=prospect, work=work)


def survey_verdict(inventory: Inventory, outlook: Outlook) -> Verdict:
    """Judge a cluster without a node, as if nothing held its failover back."""
    cluster, prospect = outlook.supposed.cluster, replace(_prospect_of(outlook), holdups=(), is_review=True)
    entries = {entry.analyzed_instance_key: entry for entry in inventory.last_findings.of(cluster.name)}
    return judge(
        Family(cluster), inventory.last_topology, entries, inventory.policy.analysis, prospect=prospect
    )


def _prospect_of(outlook: Outlook) -> Prospect:
    supposed = outlook.supposed
    holdups = [item for item in outlook.hindrances if item.effect is Effect.PREVENTS]
    is_paused = any(item.why.kind is AdviceKind.DISABLED and item.until for item in holdups)
    decided = supposed.rehearsal.decided if supposed.rehearsal is not None else None
    return Prospect(decided, next(iter(supposed.survival), None), outlook.prevented_by, is_paused)


def remedy_checker(
    family: Family,
    topology: Topology,
    settings: Settings,
    entries: Mapping[InstanceKey, ReplicationAnalysis] | None = None,
) -> RemedyChecker:
    own = settings_for(settings, family.cluster.name, family.cluster.alias)
    policy_of = partial(operation_policy, own)
    return RemedyChecker(family, topology, policy_of, bool(own.RebuildProcesses), entries or {})
