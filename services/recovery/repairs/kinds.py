"""Defines each kind of repair: its stored name, its planner, and its hook and blocking behaviour."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.config import EffectiveSettings
from services.model.keys import InstanceKey
from services.planning.operations.read_only_master import plan_make_writable
from services.planning.operations.review import review_plan
from services.planning.plan import Plan
from services.planning.relocation.move_checks import Servers
from services.planning.relocation.orphans import (
    NO_ROUNDS,
    EarlierRounds,
    plan_for_co_master,
    plan_for_group_member,
    plan_for_intermediate,
)
from services.planning.semi_sync.repair import plan_semi_sync
from services.policies.operations import operation_policy

Planner = Callable[[InstanceKey, Servers, EarlierRounds], Plan]


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    type: str
    """The recovery type as recorded in the store. Failovers use ``MASTER_RECOVERY``."""
    planner: Callable[[EffectiveSettings], Planner]
    moves_replicas: bool = False
    """Whether the repair moves replicas. It succeeds if any replica moves; the rest are reported as lost."""
    done: str = ""
    """The phrase that precedes the master's name in the summary of a successful repair."""
    runs_pre_hooks: bool = True
    blocks: bool = True
    """Whether success blocks automatic repairs of the same server and of its successor for
    ``RecoveryPeriodBlockSeconds``."""


def _constant(planner: Planner) -> Callable[[EffectiveSettings], Planner]:
    return lambda _settings: planner


def _semi_sync_planner(settings: EffectiveSettings) -> Planner:
    return partial(plan_semi_sync, exact=settings.EnforceExactSemiSyncReplicas)


_SEMI_SYNC = Repair(
    type="SemiSyncRecovery",
    planner=_semi_sync_planner,
    done="changed the semi-sync replicas of",
    runs_pre_hooks=False,
    blocks=False,
)

REPAIRS: Mapping[RecoveryKind, Repair] = {
    RecoveryKind.DEAD_INTERMEDIATE_MASTER: Repair(
        type="IntermediateMasterRecovery", planner=_constant(plan_for_intermediate), moves_replicas=True
    ),
    RecoveryKind.DEAD_CO_MASTER: Repair(
        type="CoMasterRecovery", planner=_constant(plan_for_co_master), moves_replicas=True
    ),
    RecoveryKind.DEAD_GROUP_MEMBER: Repair(
        type="ReplicationGroupMemberRecovery", planner=_constant(plan_for_group_member), moves_replicas=True
    ),
    RecoveryKind.SET_WRITEABLE: Repair(
        type="ReadOnlyMasterRecovery", planner=_constant(plan_make_writable), done="disabled read_only on"
    ),
    RecoveryKind.LOCKED_SEMI_SYNC: _SEMI_SYNC,
    RecoveryKind.EXACT_SEMI_SYNC: _SEMI_SYNC,
}
REPAIR_TYPES = {repair.type: repair for repair in REPAIRS.values()}


def plan_repair(
    finding: ReplicationAnalysis,
    settings: EffectiveSettings,
    deposed: frozenset[InstanceKey],
    view: ClusterView,
    before: EarlierRounds = NO_ROUNDS,
) -> Plan:
    """Plan the next round of a repair, and check that the plan is safe."""
    key, servers = finding.analyzed_instance_key, operation_policy(settings, "").servers(view.with_strays)
    plan = REPAIRS[finding.recovery].planner(settings)(key, servers, before)
    # A master whose commits wait for semi-sync replicas is no worse than a read-only master.
    checked = review_plan(
        plan, view.instances, deposed, may_block=finding.recovery is RecoveryKind.SET_WRITEABLE
    )
    return checked if isinstance(checked, Plan) else replace(plan, steps=(), left_out={key: checked.reason})


def replaces_master(view: ClusterView, finding: ReplicationAnalysis) -> bool:
    """Return whether the finding requires a promotion. Only one of two co-masters is the cluster's master."""
    if finding.recovery is RecoveryKind.DEAD_CO_MASTER:
        return view.cluster.master_key == finding.analyzed_instance_key
    return finding.recovery in (RecoveryKind.DEAD_MASTER, RecoveryKind.LOST_DATA)
