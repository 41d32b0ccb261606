"""Findings about a cluster that does not meet its ``DurabilityPolicy``."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.durability_policy import DurabilityPolicy, is_remote, is_unprotected, why_not_acknowledge
from services.model.instance import Instance

__all__ = ["policy_gap", "unprotected"]


def unprotected(master: Instance) -> str:
    if not is_unprotected(master):
        return ""
    return (
        f"{master.key} is unprotected: it confirms commits that no replica may have, so automatic failover "
        "is off until a replica has caught up; start, fix or rebuild a replica"
    )


def policy_gap(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    """Why the policy is not met, and the fix; "" if it is met."""
    why = _impossible(master, replicas, policy) or _not_reached(master, replicas, policy)
    return f"DurabilityPolicy {policy.name} is not met for {master.key}: {why}" if why else ""


def _impossible(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    if master.is_group_member:
        return "it is a Group Replication member; set the policy to unmanaged for this cluster"
    if not master.semi_sync_available:
        return "it lacks the semi-sync plugins; load the source and the replica plugin on every server"
    able = [one for one in replicas if not why_not_acknowledge(one, policy)]
    if not able:
        reasons = ", ".join(f"{one.key} {why_not_acknowledge(one, policy)}" for one in replicas)
        return f"no replica may acknowledge ({reasons or 'it has none'}); add or fix one"
    if policy.is_cross_zone and not master.data_center:
        return "its data centre is unknown; set DataCenterPattern or DetectDataCenterQuery"
    if policy.is_cross_zone and not any(is_remote(one, master) for one in able):
        return (
            f"no replica outside data centre {master.data_center} may acknowledge; add one, or set the "
            "policy to lossless"
        )
    return ""


def _not_reached(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    record = master.durability
    if is_unprotected(master):
        return ""  # a finding of its own
    if not record.is_protected:
        return (
            "it is applied once a replica has caught up, unless a downtime, maintenance or a recovery switch "
            "pauses it"
        )
    if record.full_count:
        return (
            f"its wait count is {record.wait_count} until {record.full_count} replicas can acknowledge again"
        )
    for one in replicas:
        is_local = policy.is_cross_zone and not is_remote(one, master)
        why = "is in the master's data centre" if is_local else why_not_acknowledge(one, policy)
        if why and one.is_last_check_valid and one.semi_sync_replica_status:
            return f"{one.key} {why}, and acknowledges until a suitable replica replaces it"
    return ""
