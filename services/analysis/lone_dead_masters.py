"""Suggests how to continue if a dead master has no replica to promote, but another member has older data."""

from __future__ import annotations

from services.cluster_record.lost_data import parse_gtids_for, shares_history, transactions_on
from services.model.advice import NO_ADVICE, Advice, Command, Prose
from services.model.instance import Instance
from services.model.records.cluster_record import Role
from services.model.topology.tree import Topology


def continuation_advice(master: Instance, topology: Topology) -> Advice:
    """Name the next command that makes the most complete member the master, or return "" if there is none."""
    record = master.cluster_record
    if topology.replicas_of(master.key):
        return NO_ADVICE
    known = (topology.instances.get(member.key) for member in record.members if not member.has_left)
    reachable = [server for server in known if server is not None and server.is_last_check_valid]
    if not all(server.read_only for server in reachable):  # a writable one may have been promoted already
        return NO_ADVICE
    able = [server for server in reachable if _may_continue(server, master)]
    if not able:
        return NO_ADVICE
    best = max(able, key=lambda server: _completeness(server, master))
    step = Prose("run ", Command("follow-promotion", master.key, other=best.key))
    if best.is_replica:
        step = Prose("let it apply its relay log, then run ", Command("reset-replica", best.key), " first")
    return Advice(
        f"{best.key} does not replicate from {master.key}",
        f"start {master.key} if you can; to continue with {best.key} and lose the transactions that "
        "it lacks, ",
        step,
    )


def _completeness(server: Instance, master: Instance) -> tuple[int, bool, int]:
    """Rank by the master's transactions, relay log included, so that errant ones only break a tie."""
    held = transactions_on(server, master)
    return (held & parse_gtids_for(master, master.executed)).count, not server.sql_delay_seconds, held.count


def _may_continue(server: Instance, master: Instance) -> bool:
    record = master.cluster_record
    member, source = record.member(server.key), record.member(server.master_key)
    is_left_behind = server.master_key.is_detached or (source is not None and source.role is Role.MASTER)
    is_unfit = server.has_incomplete_copy or server.has_replication_filters
    return (
        member is not None
        and member.role is Role.REPLICA
        and (is_left_behind or not server.is_replica)
        and not (is_unfit or server.promotion_rule == "must_not")
        and shares_history(server, record)
    )
