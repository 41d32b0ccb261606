"""Findings about a cluster that does not meet its ``DurabilityPolicy``."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.durability_policy import (
    DurabilityPolicy,
    is_remote,
    is_unprotected,
    why_cannot_acknowledge,
)
from services.model.instance import Instance

__all__ = ["unmet_policy_warning", "unprotected_master_warning"]


def unprotected_master_warning(master: Instance) -> str:
    if not is_unprotected(master):
        return ""
    return (
        f"{master.key} is unprotected: it confirms commits that may not have reached any replica, so "
        "automatic failover is off until a replica has caught up; start, fix or rebuild a replica"
    )


def unmet_policy_warning(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    """Explain why the durability policy is not met and how to fix it. Return "" if it is met."""
    why = _why_impossible(master, replicas, policy) or _why_pending(master, replicas, policy)
    return f"DurabilityPolicy {policy.name} is not met for {master.key}: {why}" if why else ""


def _why_impossible(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    if master.is_group_member:
        return "it is a Group Replication member; set the policy to unmanaged for this cluster"
    if not master.semi_sync_available:
        return "it lacks the semi-sync plugins; load the source and the replica plugin on every server"
    eligible = [replica for replica in replicas if not why_cannot_acknowledge(replica, policy)]
    if not eligible:
        reasons = ", ".join(
            f"{replica.key} {why_cannot_acknowledge(replica, policy)}" for replica in replicas
        )
        return f"no replica is eligible for semi-sync ({reasons or 'it has no replicas'}); add or fix one"
    if policy.is_cross_zone and not master.data_center:
        return "its data centre is unknown; set DataCenterPattern or DetectDataCenterQuery"
    if policy.is_cross_zone and not any(is_remote(replica, master) for replica in eligible):
        return (
            f"no replica outside data centre {master.data_center} is eligible for semi-sync; add one, or set "
            "the policy to lossless"
        )
    return ""


def _why_pending(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    record = master.durability
    if is_unprotected(master):
        return ""  # reported separately, by `unprotected`
    if not record.is_protected:
        return (
            "the policy is applied once a replica has caught up, unless it is paused by a downtime, by "
            "maintenance, or because recoveries are disabled"
        )
    if record.full_count:
        return (
            f"its wait count is {record.wait_count} until {record.full_count} replicas can acknowledge again"
        )
    for replica in replicas:
        is_local = policy.is_cross_zone and not is_remote(replica, master)
        why = "is in the master's data centre" if is_local else why_cannot_acknowledge(replica, policy)
        if why and replica.is_last_check_valid and replica.semi_sync_replica_status:
            return f"{replica.key} {why}, and acknowledges until a suitable replica replaces it"
    return ""
