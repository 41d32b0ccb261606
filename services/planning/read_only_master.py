"""Whether a master that is read-only is opened. One that another server has replaced never is."""

from __future__ import annotations

from collections.abc import Sequence

from services.planning.control import plan_control
from services.planning.control_subject import ControlPolicy, Subject
from services.planning.holdings import executed_by, holdings_of, none_of, numbered_by_others
from services.planning.move_checks import Servers
from services.planning.operation import OperationPlan, OperationRefusal
from services.topology.durability_record import HELD
from services.topology.instance import Instance
from services.topology.keys import InstanceKey

__all__ = ["plan_opening", "why_not_only_master", "why_not_reopen"]


def plan_opening(master: InstanceKey, servers: Servers, policy: ControlPolicy) -> OperationPlan:
    """The successor is the master itself."""
    known = servers.known(master)
    plan = plan_control("set-writeable", Subject(instance=known, cluster=tuple(servers), policy=policy))
    if known.master_key.is_detached:
        plan = OperationRefusal(
            f"it is detached from {known.master_key}: it was promoted and deliberately left read-only, and a "
            f"person or a program opens it (`orchestray -c set-writeable -i {master}`)"
        )
    if isinstance(plan, OperationRefusal):
        return OperationPlan(name="recover", subject=master, steps=(), left_out=((master, plan.reason),))
    return OperationPlan(
        name="recover", subject=master, steps=plan.steps, successor=master, checks=plan.checks
    )


def why_not_only_master(master: Instance, cluster: Sequence[Instance]) -> str:
    """Names a server that a DBA or another tool may have promoted; "" if there is none."""
    for one in cluster:
        is_near = one.cluster_name == master.cluster_name or one.key in master.durability.replicas
        is_independent = one.is_co_master or not one.replication_running
        if (
            one.key != master.key
            and is_near
            and is_independent
            and one.is_last_check_valid
            and not one.read_only
        ):
            return f"{one.key} is writable and may have been promoted; if not, set it read-only"
    return ""


def why_not_reopen(master: Instance, cluster: Sequence[Instance]) -> str:
    """Why a master that has booted read-only must not be made writable; "" if that is safe."""
    record = master.durability
    replicas = [one for one in cluster if one.master_key == master.key]
    none = none_of(master, replicas)
    for one in replicas:
        extra = holdings_of(master, one, none).all - executed_by(master, like=none)
        if lost := extra - numbered_by_others(extra, master, replicas):
            return (
                f"it has lost {lost} in its restart, and {one.key} has that; stop {master.key}, so that a "
                "replica is promoted"
            )
        may_have_lost = record.started_at != HELD and master.sync_binlog != 1
        is_unproven = not record.started_at or (may_have_lost and one.key in record.replicas)
        is_released = any(left.key == one.key and left.is_released for left in master.departures)
        if not one.is_last_check_valid and is_unproven and not is_released:
            return f"{one.key} is unreachable and may be ahead of it; start or forget {one.key}"
    return why_not_only_master(master, cluster)
