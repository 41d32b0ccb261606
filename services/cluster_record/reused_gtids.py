"""Tracks orphaned transactions, which a member has but their originating server lost in a restore or rebuild.

Once that server accepts writes again, it reuses their GTIDs for new transactions. Comparing GTID sets does
not reveal the difference, so the cluster record keeps the orphaned GTIDs for the delete gate.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from services.cluster_record.lost_data import parse_gtids_for, transactions_on
from services.model.gtid_text import format_gtids
from services.model.holdings import authored_by, exclude_originated_on
from services.model.instance import Instance
from services.model.records.cluster_record import ClusterRecord, Member
from services.model.rejoin_state import skipped_transactions
from services.model.transactions import TransactionSet


def why_cannot_catch_up(server: Instance, master: Instance) -> str:
    """Return why the server cannot catch up by replication, which skips events with its own server_id."""
    own = authored_by(server, parse_gtids_for(master, master.executed) - transactions_on(server, master))
    if lacking := format_gtids(own) if own else skipped_transactions(server, master):
        return f"it lacks {lacking}, which it wrote itself and would skip as a replica"
    return ""


def purged_on(server: Instance) -> TransactionSet:
    return parse_gtids_for(server, server.gtid_purged or server.gtid_binlog_start)


def orphaned_transactions(server: Instance, master: Instance) -> TransactionSet:
    """Return the server's transactions that the cluster record lists as lost by their originating server."""
    member = master.cluster_record.member(server.key)
    return parse_gtids_for(master, member.orphaned_gtids if member is not None else "") & transactions_on(
        server, master
    )


def update_orphaned_gtids(
    member: Member, server: Instance, master: Instance, others: Iterable[Instance], *, has_lost: bool
) -> Member:
    """Update a member's orphaned GTIDs from the latest polls. ``has_lost`` means the master lost data."""
    if server.is_being_rebuilt:  # the delete gate has already approved the rebuild
        return replace(member, orphaned_gtids="", are_gtids_reused=False)
    if server.is_mariadb != master.is_mariadb:
        return member
    is_direct = server.replication_running and server.master_key == master.key
    if is_direct and not (has_lost or member.orphaned_gtids or server.gtid_errant or server.is_mariadb):
        return member
    held, executed = transactions_on(server, master), parse_gtids_for(master, master.executed)
    orphans = parse_gtids_for(master, member.orphaned_gtids)
    if server.is_last_check_valid:
        orphans &= held
    if orphans and server.replication_running:  # a fresh copy of the master has these GTIDs as purged
        orphans -= purged_on(server) & executed
    if extra := held - executed:
        for author in (*others, master) if has_lost else others:
            if _shows_loss(author, server, master):
                orphans |= authored_by(author, extra) - parse_gtids_for(master, author.executed)
    is_reused = member.are_gtids_reused
    if not is_reused and master.is_last_check_valid and not master.read_only:
        orphans -= exclude_originated_on(orphans & executed, master, ())  # the master has inherited these
        is_reused = bool(orphans & executed)
    return replace(member, orphaned_gtids=orphans.single_line(), are_gtids_reused=is_reused and bool(orphans))


def _shows_loss(author: Instance, holder: Instance, master: Instance) -> bool:
    """Return whether transactions missing on ``author`` were lost, not just written after its last poll."""
    if author.key == holder.key or not author.is_last_check_valid:
        return False
    is_settled = author.seen_at >= holder.seen_at or not holder.replication_running
    if author.key == master.key:
        return is_settled or author.read_only
    return author.read_only and (is_settled or holder.master_key == master.key)


def swap_orphans_on_promotion(record: ClusterRecord, promoted: Instance) -> ClusterRecord:
    """Mark the newer transactions as orphans if the new master has the older ones under the same GTIDs."""
    own = record.member(promoted.key)
    if own is None or not own.are_gtids_reused:
        return record
    kept = parse_gtids_for(promoted, own.orphaned_gtids)

    def swap_orphans(member: Member) -> Member:
        before = parse_gtids_for(promoted, member.orphaned_gtids)
        orphans = ((before - kept) | (kept - before)).single_line()
        return replace(member, orphaned_gtids=orphans, are_gtids_reused=bool(orphans))

    return replace(record, members=tuple(map(swap_orphans, record.members)))
