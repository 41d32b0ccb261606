"""The command that ends an outage from which orchestray does not recover by itself."""

from __future__ import annotations

from services.analysis.facts import Facts
from services.analysis.restored_masters import gate_of
from services.planning.write_gate import Claim
from services.topology.durability import awaits_reopening
from services.topology.instance import Instance, ThreadState
from services.topology.tree import LOST_IN_RECOVERY, Topology

__all__ = ["left_behind", "way_out"]


def way_out(facts: Facts, topology: Topology) -> str:
    """For a cluster's master whose finding is not actionable; "" if it may be taking writes as usual."""
    master = facts.instance
    is_lost = master.is_downtimed and master.downtime_reason == LOST_IN_RECOVERY
    if facts.is_valid and facts.is_read_only_master and not is_lost and not master.master_key.is_detached:
        return _for_read_only(master, topology)
    if facts.is_valid or master.last_check_outcome.is_answer or master.maintenance or not facts.count_valid:
        return ""
    if master.in_group:
        return ""
    is_connected = any(
        one.is_last_check_valid and one.receiver_state is ThreadState.RUNNING for one in facts.replicas
    )
    if is_connected and not master.last_check_outcome.is_unanswered:
        return ""  # the first milliseconds of every crash
    return f"if it is really down, run `orchestray -c force-master-failover -i {master.key}`"


def _for_read_only(master: Instance, topology: Topology) -> str:
    if refusal := gate_of(Claim.REQUEST, master, topology).refusal:
        return f"{master.key} stays read-only: {refusal}"
    if awaits_reopening(master):
        why = "waits for a replica" if master.durability.is_held else "has booted read-only"
        return f"{master.key} {why}: DurabilityPolicy makes it writable once that is safe"
    return (
        f"{master.key} is the master and is read-only; unless that is intended, make it writable with "
        f"`orchestray -c set-writeable -i {master.key}`"
    )


def left_behind(replica: Instance) -> str:
    """For a reachable replica that a failover lost and that still does not replicate; otherwise ""."""
    is_lost = replica.is_downtimed and replica.downtime_reason == LOST_IN_RECOVERY
    if (
        not is_lost
        or not replica.is_last_check_valid
        or not replica.is_replica
        or replica.replication_running
    ):
        return ""
    return (
        f"{replica.key} was lost in a failover and serves stale data; the audit of that recovery has the "
        f"cause: fix it and run `orchestray -c rejoin -i {replica.key}`, or rebuild it"
    )
