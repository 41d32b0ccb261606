"""The facts for the hooks around a planned takeover, and after take-master.

All that run before it are waited for, while the master takes writes, and any of them can refuse it. Those
after it are the ones of a failover, and ``PostGracefulTakeoverProcesses``. Before take-master none run.
"""

from __future__ import annotations

from services.changes.cluster_view import ClusterView
from services.changes.results import ChangeResult
from services.integrations.publish.hook_context import HookContext
from services.model.keys import NO_KEY, InstanceKey
from services.planning.operations.kinds import Hooks, kind_of
from services.planning.plan import Plan

__all__ = ["context_of", "result_of"]


def context_of(plan: Plan, view: ClusterView, *, uid: str, hostname: str) -> HookContext:
    """As orchestrator has it: the failure of a dead master, and the command that caused it."""
    old, new = _roles(plan, view)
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
        replica_hosts=tuple(str(one.key) for one in replicas),
        aliases={str(one.key): one.instance_alias for one in view.instances if one.instance_alias},
        is_downtimed=False,
        auto_master_recovery=True,
        auto_intermediate_master_recovery=True,
        orchestrator_host=hostname,
        recovery_uid=uid,
    )


def _roles(plan: Plan, view: ClusterView) -> tuple[InstanceKey, InstanceKey]:
    """The server whose place another one takes, and that one."""
    replica = view.instance(plan.subject) if kind_of(plan.name).hooks is Hooks.TAKE_MASTER else None
    return (plan.subject, plan.successor) if replica is None else (replica.master_key, replica.key)


def result_of(plan: Plan, outcome: ChangeResult) -> ChangeResult:
    """The takeover as the hooks after a recovery know one."""
    if kind_of(plan.name).hooks is Hooks.TAKE_MASTER:
        return ChangeResult(successor=NO_KEY if outcome.error else plan.subject)
    lost = {key: why for key, why in outcome.failures.items() if key != outcome.successor}
    return ChangeResult(
        successor=outcome.successor, failures=lost if outcome.successor.names_a_server else {}
    )
