"""The recoveries that promote no server: what each is called, how it is planned, and what runs around it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.config import EffectiveSettings
from services.model.keys import InstanceKey
from services.planning.failover.orphans import (
    NO_ROUNDS,
    Rounds,
    plan_for_co_master,
    plan_for_group_member,
    plan_for_intermediate,
)
from services.planning.failover.read_only_master import plan_opening
from services.planning.operations.move_checks import Servers
from services.planning.operations.review import reviewed
from services.planning.plan import Plan
from services.planning.semi_sync.repair import plan_semi_sync
from services.policies.operations import operation_policy

__all__ = ["REPAIRS", "REPAIR_TYPES", "Repair", "plan_repair", "replaces_master"]

Planner = Callable[[InstanceKey, Servers, Rounds], Plan]


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    type: str
    """As the store has it, beside ``MASTER_RECOVERY``."""
    planner: Callable[[EffectiveSettings], Planner]
    moves_replicas: bool = False
    """One that was moved is a success, and the others are lost."""
    done: str = ""
    """What was done to a master, in words."""
    runs_pre_hooks: bool = True
    blocks: bool = True
    """A success blocks automatic ones of the same server, and of its successor, for
    RecoveryPeriodBlockSeconds."""


def _always(planner: Planner) -> Callable[[EffectiveSettings], Planner]:
    return lambda _settings: planner


def _semi_sync(settings: EffectiveSettings) -> Planner:
    return partial(plan_semi_sync, exact=settings.EnforceExactSemiSyncReplicas)


_SEMI_SYNC = Repair(
    type="SemiSyncRecovery",
    planner=_semi_sync,
    done="changed which replicas acknowledge for",
    runs_pre_hooks=False,
    blocks=False,
)

REPAIRS: Mapping[RecoveryKind, Repair] = {
    RecoveryKind.DEAD_INTERMEDIATE_MASTER: Repair(
        type="IntermediateMasterRecovery", planner=_always(plan_for_intermediate), moves_replicas=True
    ),
    RecoveryKind.DEAD_CO_MASTER: Repair(
        type="CoMasterRecovery", planner=_always(plan_for_co_master), moves_replicas=True
    ),
    RecoveryKind.DEAD_GROUP_MEMBER: Repair(
        type="ReplicationGroupMemberRecovery", planner=_always(plan_for_group_member), moves_replicas=True
    ),
    RecoveryKind.SET_WRITEABLE: Repair(
        type="ReadOnlyMasterRecovery", planner=_always(plan_opening), done="opened"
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
    before: Rounds = NO_ROUNDS,
) -> Plan:
    """The next round."""
    key, servers = finding.analyzed_instance_key, operation_policy(settings, "").servers(view.with_strays)
    plan = REPAIRS[finding.recovery].planner(settings)(key, servers, before)
    # A master that waits for its replicas is no worse than a read-only one.
    checked = reviewed(
        plan, view.instances, deposed, may_block=finding.recovery is RecoveryKind.SET_WRITEABLE
    )
    return checked if isinstance(checked, Plan) else replace(plan, steps=(), left_out={key: checked.reason})


def replaces_master(view: ClusterView, finding: ReplicationAnalysis) -> bool:
    """Whether another server has to be promoted. Of two co-masters one is the cluster's master."""
    if finding.recovery is RecoveryKind.DEAD_CO_MASTER:
        return view.cluster.master_key == finding.analyzed_instance_key
    return finding.recovery in (RecoveryKind.DEAD_MASTER, RecoveryKind.LOST_DATA)
