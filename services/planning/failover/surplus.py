"""Handles a reachable replica that has transactions which the successor cannot get (failover rule 2)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from services.model.advice import Command, Prose
from services.model.holdings import relay_log_caution
from services.model.log_prefix import LogPrefix
from services.model.lossless import why_not_lossless
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.planning.candidates import Candidate, StallReason
from services.planning.eligibility import PromotionPolicy
from services.planning.frozen_cluster import FrozenCluster, acknowledges, was_never_seen
from services.planning.plan import Cause, RefusalCode
from services.planning.ranking import PromotionOption, rank

MAX_ABANDONED_TRANSACTIONS = 1000
_MAX_ABANDONED_BYTES = 2**20
_SKIP_MARIADB_GTIDS = r"grep -avE '^/\*M?!100001 SET @@session.(gtid_seq_no|server_id)='"


def check_abandoned_backlog(
    frozen: FrozenCluster, candidates: Sequence[Candidate], option: PromotionOption, policy: PromotionPolicy
) -> Cause | None:
    """Refuse to give up a surplus that is large, or that only needs an SQL thread to be started.

    Under lossless semi-sync, failover rule 3 decides instead.
    """
    abandoned = option.abandoned
    holders = [replica for replica in candidates if replica.holds & abandoned]
    if not holders or not why_not_lossless(frozen.failed):
        return None
    if stopped := _worth_starting(frozen, candidates, option, policy):
        caution = relay_log_caution(stopped.instance)
        remedy = Prose("run ", Command("start-replica", stopped.key), f" ({caution})" if caution else "")
        return Cause(RefusalCode.BACKLOG_UNAVAILABLE, why_cannot_supply(stopped, option), remedy=remedy)
    if isinstance(abandoned, LogPrefix):
        is_small = abandoned.size <= _MAX_ABANDONED_BYTES
    else:
        is_small = abandoned.count <= MAX_ABANDONED_TRANSACTIONS
    maybe_lossless = was_never_seen(frozen.failed) and any(acknowledges(peer.instance) for peer in holders)
    if is_small and not maybe_lossless:
        return None
    text = "; ".join(why_cannot_supply(replica, option) for replica in holders)
    return Cause(RefusalCode.BACKLOG_UNAVAILABLE, text)


def _worth_starting(
    frozen: FrozenCluster, candidates: Sequence[Candidate], option: PromotionOption, policy: PromotionPolicy
) -> Candidate | None:
    """Return the replica with the largest surplus that a promotion would get if its SQL thread ran."""
    stopped = (
        peer
        for peer in candidates
        if peer.stall is StallReason.STOPPED
        and peer.unapplied_transactions & option.abandoned
        and peer.instance.sql_delay_seconds <= policy.delay_limit_seconds
    )
    for holder in sorted(stopped, key=lambda peer: (option.abandoned - peer.holds).count):
        started = [replace(peer, stall=None) if peer is holder else peer for peer in candidates]
        best = next((other for other in rank(frozen.failed, started, policy) if not other.bans), None)
        if best is not None and option.abandoned - best.abandoned:
            return holder
    return None


def why_cannot_supply(holder: Candidate, option: PromotionOption) -> str:
    key, why = holder.key, f"{option.candidate.key} cannot replicate from it"
    if holder.instance.has_replication_filters:
        why = "it has replication filters"
    elif holder.stall is not None and holder.unapplied_transactions & option.abandoned:
        why = holder.stall.value
        if holder.stall in (StallReason.STOPPED, StallReason.BROKEN):
            why += " (the failover proceeds once that thread runs again)"
    surplus = holder.holds & option.abandoned
    return f"{key} holds {surplus}, which may have been acknowledged, and cannot supply it: {why}"


def extraction_advice(replicas: Sequence[Candidate], abandoned: TransactionSet) -> Iterator[str]:
    """Say where the transactions are that a promotion gives up, and how to extract them."""
    for holder in sorted(replicas, key=lambda peer: (abandoned - peer.holds).count):
        if surplus := holder.holds & abandoned:
            yield _how_to_extract(holder, surplus)
            abandoned -= surplus


def _how_to_extract(holder: Candidate, surplus: TransactionSet) -> str:
    replica = holder.instance
    is_logged = holder.can_be_source and not surplus - holder.executed
    log, last = ("binary", replica.self_coordinates) if is_logged else ("relay", replica.relaylog_coordinates)
    files = f"{last.log_file.rpartition('.')[0]}.[0-9]*"
    if isinstance(surplus, MariadbGtidSet):
        command = (
            f"mariadb-binlog --start-position={surplus.position_before()} {files} | {_SKIP_MARIADB_GTIDS}"
        )
    elif isinstance(surplus, LogPrefix):
        command = f"mysqlbinlog {files}"
    else:
        command = f"mysqlbinlog --skip-gtids --include-gtids='{surplus.single_line()}' {files}"
    return (
        f"{holder.key} still has {surplus.single_line()} in its {log} log: before you restart or rebuild it, "
        f"run `{command} > lost.sql` in the directory of those files, and apply what you need to the master"
    )
