"""Suggests the command that ends an outage when orchestray cannot recover from it automatically."""

from __future__ import annotations

from services.analysis.facts import Facts
from services.analysis.restored_masters import check_write_gate, is_upstream_of_recorded_master
from services.analysis.stranded_servers import broken_replicas_advice
from services.cluster_record.lost_data import is_recorded_server
from services.cluster_record.write_gate import WriteReason
from services.model.advice import NO_ADVICE, Advice, Command
from services.model.durability_policy import is_pending_writable
from services.model.instance import Instance, ThreadState
from services.model.records.cluster_record import Role, WriteState
from services.model.rejoin_state import is_refused_by_source
from services.model.topology.tree import Topology


def outage_advice(facts: Facts, topology: Topology) -> Advice:
    """Advise on a master whose finding is not actionable. It is empty if it may still be accepting writes."""
    master = facts.instance
    if master.is_being_rebuilt:
        return NO_ADVICE  # its data is incomplete
    is_lost = master.is_lost_in_recovery
    is_promoted = master.cluster_record.writes is WriteState.WRITABLE  # its downtime has not ended yet
    is_lost = is_lost and not is_promoted and not is_upstream_of_recorded_master(master, topology)
    if facts.is_valid and facts.is_read_only_master and not is_lost and not master.master_key.is_detached:
        return read_only_advice(master, topology)
    if facts.is_valid:
        return broken_replicas_advice(facts, topology)
    if (
        master.last_check_outcome.has_replied
        or master.maintenance
        or master.in_group
        or not facts.count_valid
    ):
        return NO_ADVICE
    is_connected = any(r.is_receiving for r in facts.replicas)
    if is_connected and not master.last_check_outcome.is_timeout:
        return NO_ADVICE  # every crash looks like this for the first few milliseconds
    return Advice("", "if it is really down, run ", Command("force-master-failover", master.key))


def _master_of_former_cluster(server: Instance, topology: Topology) -> Instance | None:
    """Return the master of the cluster that a detached replica came from, if it is still in service."""
    own = server.cluster_record.member(server.key)
    if own is None or own.role is not Role.REPLICA:
        return None
    for cluster in topology.clusters:
        master = topology.instances.get(cluster.master_key)
        if master is None or master.key == server.key or not master.is_last_check_valid:
            continue
        if (not master.read_only or master.durability.is_held) and master.cluster_record.member(server.key):
            return master
    return None


def _master_of_replaced_member(server: Instance, topology: Topology) -> Instance | None:
    """Return the master in service whose replica had this address, if the server lacks its data."""
    if is_pending_writable(server) or topology.replicas_of(server.key):
        return None
    for cluster in topology.clusters:
        master = topology.instances.get(cluster.master_key)
        member = master.cluster_record.member(server.key) if master is not None else None
        if master is None or member is None or member.role is not Role.REPLICA or master.key == server.key:
            continue
        is_in_service = master.is_last_check_valid and (not master.read_only or is_pending_writable(master))
        if is_in_service and not is_recorded_server(server, member, master.cluster_record):
            return master
    return None


def read_only_advice(master: Instance, topology: Topology) -> Advice:
    if writer := _master_of_former_cluster(master, topology):
        return Advice(
            f"{master.key} stays read-only: it was a replica, and {writer.key} is still the master of "
            "that cluster",
            "point it to a source again, and use set-writeable only to start a separate cluster",
        )
    if writer := _master_of_replaced_member(master, topology):
        return Advice(
            f"{master.key} stays read-only: it has the address of a replica of {writer.key}, but not "
            "that cluster's data",
            "use set-writeable only to start a separate cluster",
        )
    if not (gate := check_write_gate(WriteReason.REQUEST, master, topology)).is_granted:
        return Advice(f"{master.key} stays read-only: {gate.objections[0].cause}", gate.objections[0].fix)
    if is_pending_writable(master):
        why = "is waiting for a replica" if master.durability.is_held else "started read-only"
        return Advice(f"{master.key} {why}", "DurabilityPolicy makes it writable once that is safe")
    return Advice(
        f"{master.key} is the master and is read-only",
        "unless that is intended, make it writable with ",
        Command("set-writeable", master.key),
    )


def unfinished_promotion_warning(server: Instance, topology: Topology) -> Advice:
    """Warn about a recorded master that has a replication channel to the server that it replaced."""
    record = server.cluster_record
    if record.master != server.key or not server.is_replica or not server.is_last_check_valid:
        return NO_ADVICE
    cluster, reset = topology.cluster_of(server.key), Command("reset-replica", server.key)
    old = topology.instances.get(server.master_key)
    is_below = server.receiver_state is not ThreadState.STOPPED or (old is not None and old.is_replica)
    reopen = (
        "; it is also read-only: to resume writes, check its semi-sync settings and use set-writeable"
        if server.read_only
        else ""
    )
    if cluster is not None and cluster.is_fragment and (is_below or is_refused_by_source(server)):
        return Advice(
            f"{server.key} is the master of its cluster, but replicates directly or indirectly from the "
            f"deposed master {cluster.master_key}",
            "to keep it as the master, run ",
            reset,
            reopen,
        )
    if old is None or server.receiver_state is not ThreadState.STOPPED or old.is_replica:
        return NO_ADVICE
    member = record.member(old.key)
    is_replaced = old.is_lost_in_recovery or (member is not None and member.role is Role.MASTER)
    if not is_replaced or (old.is_last_check_valid and not old.read_only):
        return NO_ADVICE
    return Advice(
        f"{server.key} has replaced {old.key} as the master, but still has a replication channel to it",
        "remove the channel with ",
        reset,
        reopen,
    )


def read_only_ring_warning(master: Instance, topology: Topology) -> Advice:
    """Warn about a read-only master that replicates from an indirect replica, as after a partial restore."""
    source = topology.instances.get(master.master_key)
    is_ring = source is not None and source.cluster_name == master.cluster_name and not master.is_co_master
    if not is_ring or not master.read_only or not master.is_last_check_valid:
        return NO_ADVICE
    return Advice(
        f"{master.key} is read-only and replicates from its own indirect replica {master.master_key}",
        "unless that ring is intended, break it with ",
        Command("reset-replica", master.key),
    )
