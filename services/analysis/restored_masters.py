"""Findings about a topology root that conflicts with the cluster record, for example after a restore."""

from __future__ import annotations

from dataclasses import replace

from services.analysis.codes import AnalysisCode, RecoveryKind
from services.analysis.facts import Facts
from services.analysis.problems import NO_PROBLEM, Problem
from services.cluster_record.lost_data import (
    describe_data_loss,
    parse_gtids_for,
    replicas_with_lost_data,
    transactions_on,
)
from services.cluster_record.updates import stray_members
from services.cluster_record.write_gate import WriteDecision, WriteReason, write_gate
from services.model.advice import NO_ADVICE, Advice, Command, Prose
from services.model.instance import Instance
from services.model.records.cluster_record import Role
from services.model.rejoin_state import rebuild_command
from services.model.topology.tree import Topology

_LOST_DATA = Problem(
    AnalysisCode.DEAD_MASTER,
    lambda _: True,
    "The master is read-only and has lost data that its replicas have",
    is_detected=True,
    recovery=RecoveryKind.LOST_DATA,
)


def check_write_gate(reason: WriteReason, master: Instance, topology: Topology) -> WriteDecision:
    cluster = topology.cluster_of(master.key)
    servers = (
        (*topology.instances_of(cluster), *stray_members(cluster, topology)) if cluster is not None else ()
    )
    return write_gate(reason, master, master, servers)


def with_write_gate(problem: Problem, facts: Facts, topology: Topology) -> Problem:
    """Treat a master that has lost data as dead, and do not offer a repair that the write gate refuses."""
    master = facts.instance
    own = master.cluster_record.member(master.key)
    if not facts.is_reachable_master or not master.read_only:
        return problem
    if own is None and not is_upstream_of_recorded_master(master, topology):
        return problem
    if own is not None and own.role is Role.MASTER and (loss := _describe_loss(facts)):
        return replace(_LOST_DATA, facts=(Advice(f"{master.key} has lost data: {loss}"),))
    is_repair = problem.recovery is RecoveryKind.SET_WRITEABLE
    if is_repair and check_write_gate(WriteReason.READ_ONLY_ROOT, master, topology).refusal:
        return NO_PROBLEM
    return problem


def is_upstream_of_recorded_master(root: Instance, topology: Topology) -> bool:
    """Return whether the recorded master replicates from this root, as after a restore of an old backup."""
    cluster = topology.cluster_of(root.key)
    servers = topology.instances_of(cluster) if cluster is not None else ()
    return any(server.key == server.cluster_record.master != root.key for server in servers)


def _describe_loss(facts: Facts) -> str:
    """Describe the master's data loss if a replica has the data. If none has, all may have been restored."""
    master = facts.instance
    # A replica that was polled later may hold new writes, made after a DBA set the master writable.
    earlier = [r for r in facts.replicas if r.seen_at <= master.seen_at or not r.replication_running]
    loss = describe_data_loss(master, earlier)
    if not loss:
        return ""
    executed, recorded = (
        parse_gtids_for(master, text) for text in (master.executed, master.cluster_record.gtid_set)
    )
    held = [transactions_on(replica, master) for replica in facts.replicas if replica.is_last_check_valid]
    wanted = recorded - executed
    return loss if any(gtids & wanted if wanted else gtids and gtids >= recorded for gtids in held) else ""


def lost_data_warning(facts: Facts) -> Advice:
    """Warn about a master that accepts writes although it has lost transactions that its replicas have."""
    master = facts.instance
    ahead, are_all = replicas_with_lost_data(master.cluster_record)
    if not ahead or not facts.is_valid or master.read_only:
        return NO_ADVICE
    names = ", ".join(str(member.key) for member in ahead)
    first = next((r for r in facts.replicas if r.key == ahead[0].key), Instance(key=ahead[0].key))
    revert = Command("force-master-failover", master.key, "--accept-loss")
    return (
        Advice(
            f"{master.key} lacks transactions that are still on {names}, as after a power loss or a restore",
            "to keep its current data, run ",
            rebuild_command(first),
        )
    ).also(Prose("; to go back to a replica's data, run ", revert) if are_all else "")
