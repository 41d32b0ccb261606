"""Builds the hook context for planned takeovers and for take-master.

The hooks before a takeover run synchronously while the master is writable, and any of them can veto it.
Afterwards, the post-failover hooks and ``PostGracefulTakeoverProcesses`` run. take-master has no pre-hooks.
"""

from __future__ import annotations

from services.changes.cluster_view import ClusterView
from services.changes.results import ChangeResult
from services.integrations.publish.hook_context import HookContext
from services.model.keys import NO_KEY, InstanceKey
from services.planning.operations.kinds import Hooks, kind_of
from services.planning.plan import Plan


def takeover_hook_context(plan: Plan, view: ClusterView, *, uid: str, hostname: str) -> HookContext:
    """Describe a takeover to hooks as orchestrator does: as a DeadMaster failure caused by a command."""
    old, new = _old_and_new_master(plan, view)
    cluster, replicas = view.cluster, view.replicas_of(old)
    return HookContext(
        failure_type="DeadMaster",
        instance_type="master",
        is_master=True,
        is_co_master=False,
        failure_description=f"planned takeover by {new}",
        command=plan.name.removesuffix("-auto"),
        failed_host=old.hostname,
        failed_port=old.port,
        failure_cluster=cluster.name,
        failure_cluster_alias=cluster.alias,
        failure_cluster_domain=cluster.domain,
        count_replicas=len(replicas),
        replica_hosts=tuple(str(replica.key) for replica in replicas),
        aliases={str(peer.key): peer.instance_alias for peer in view.instances if peer.instance_alias},
        is_downtimed=False,
        auto_master_recovery=True,
        auto_intermediate_master_recovery=True,
        orchestrator_host=hostname,
        recovery_uid=uid,
    )


def _old_and_new_master(plan: Plan, view: ClusterView) -> tuple[InstanceKey, InstanceKey]:
    replica = view.instance(plan.subject) if kind_of(plan.name).hooks is Hooks.TAKE_MASTER else None
    return (plan.subject, plan.successor) if replica is None else (replica.master_key, replica.key)


def takeover_hook_result(plan: Plan, outcome: ChangeResult) -> ChangeResult:
    """Convert a takeover's result to the form that post-recovery hooks expect."""
    if kind_of(plan.name).hooks is Hooks.TAKE_MASTER:
        return ChangeResult(successor=NO_KEY if outcome.error else plan.subject)
    lost = {key: why for key, why in outcome.failures.items() if key != outcome.successor}
    return ChangeResult(
        successor=outcome.successor, failures=lost if outcome.successor.is_server_address else {}
    )
