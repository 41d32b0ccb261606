"""Tracks the transactions that a member has and that their author has lost, as in a restore or a rebuild.

Once the author takes writes again, it gives their GTIDs to other transactions. A comparison of GTID sets then
misses them, so the cluster record keeps them for the delete gate.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from services.model.instance import Instance
from services.model.records.cluster_record import Member, Membership
from services.model.rejoin_state import is_restored_master
from services.model.topology.aliases import REBUILDING
from services.model.transactions import TransactionSet
from services.planning.holdings import numbered_by_others
from services.planning.lost_data import held_by, parsed_for, shown

__all__ = ["after_promotion", "authored_by", "lacks_own", "orphaned_on", "purged_on", "with_orphans"]


def authored_by(author: Instance, transactions: TransactionSet) -> TransactionSet:
    return transactions - numbered_by_others(transactions, author, ())


def lacks_own(server: Instance, master: Instance) -> str:
    """Explain why replication cannot complete the server's data: it skips events with its own server_id."""
    if lacking := authored_by(server, parsed_for(master, master.executed) - held_by(server, master)):
        return f"it lacks {shown(lacking)}, which it wrote itself and would skip as a replica"
    return "it was restored or reset since it was the master" if is_restored_master(server, master) else ""


def purged_on(server: Instance) -> TransactionSet:
    return parsed_for(server, server.gtid_purged or server.gtid_binlog_start)


def orphaned_on(server: Instance, master: Instance) -> TransactionSet:
    """Return the server's transactions that their author has lost, according to the cluster record."""
    member = master.membership.member(server.key)
    return parsed_for(master, member.orphaned_gtids if member is not None else "") & held_by(server, master)


def with_orphans(
    member: Member, server: Instance, master: Instance, others: Iterable[Instance], *, has_lost: bool
) -> Member:
    """Update a member's entry from the latest polls. ``has_lost`` says that the master has lost data."""
    if server.downtime_reason == REBUILDING:  # the delete gate has passed
        return replace(member, orphaned_gtids="", are_gtids_reused=False)
    if server.is_mariadb != master.is_mariadb:
        return member
    is_direct = server.replication_running and server.master_key == master.key
    if is_direct and not (has_lost or member.orphaned_gtids or server.gtid_errant or server.is_mariadb):
        return member
    held, executed = held_by(server, master), parsed_for(master, master.executed)
    orphans = parsed_for(master, member.orphaned_gtids)
    if server.is_last_check_valid:
        orphans &= held
    if orphans and server.replication_running:  # a DBA's copy of the master has no older binary logs
        orphans -= purged_on(server) & executed
    if extra := held - executed:
        for author in (*others, master) if has_lost else others:
            if _shows_loss(author, server, master):
                orphans |= authored_by(author, extra) - parsed_for(master, author.executed)
    is_reused = member.are_gtids_reused
    if not is_reused and master.is_last_check_valid and not master.read_only:
        orphans -= numbered_by_others(orphans & executed, master, ())  # the master has inherited these
        is_reused = bool(orphans & executed)
    return replace(member, orphaned_gtids=_text(orphans), are_gtids_reused=is_reused and bool(orphans))


def _shows_loss(author: Instance, holder: Instance, master: Instance) -> bool:
    """Return whether the author cannot merely have written the holder's transactions after its own poll."""
    if author.key == holder.key or not author.is_last_check_valid:
        return False
    is_settled = author.seen_at >= holder.seen_at or not holder.replication_running
    if author.key == master.key:
        return is_settled or author.read_only
    return author.read_only and (is_settled or holder.master_key == master.key)


def after_promotion(record: Membership, promoted: Instance) -> Membership:
    """If the new master has the old transactions under reused GTIDs, the new ones are the orphans now."""
    own = record.member(promoted.key)
    if own is None or not own.are_gtids_reused:
        return record
    kept = parsed_for(promoted, own.orphaned_gtids)

    def swapped(member: Member) -> Member:
        before = parsed_for(promoted, member.orphaned_gtids)
        orphans = _text((before - kept) | (kept - before))
        return replace(member, orphaned_gtids=orphans, are_gtids_reused=bool(orphans))

    return replace(record, members=tuple(map(swapped, record.members)))


def _text(transactions: TransactionSet) -> str:
    return str(transactions).replace("\n", "")
