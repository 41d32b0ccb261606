"""The required GTIDs: transactions that may have been acknowledged, which any writable master must have.

The set grows while semi-sync is lossless, and passes from each master to its successor. It shrinks only when
a master is seen writable without some of it, because an operator has then accepted a loss or a restore.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.cluster_record.lost_data import has_lossless_ended, parse_gtids_for, transactions_on
from services.model.holdings import authored_by
from services.model.instance import Instance
from services.model.lossless import why_not_lossless
from services.model.records.cluster_record import ClusterKind, ClusterRecord, Member, Role
from services.model.records.departure import DepartureCause
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet


def required_gtids(record: ClusterRecord, master: Instance, servers: Iterable[Instance]) -> TransactionSet:
    """Return the recorded set, extended by what the last polls of the master and of ``servers`` show."""
    required, has_ended = parse_gtids_for(master, record.required_gtids), has_lossless_ended(master, record)
    if not has_ended and not has_lossless_settings(master):
        return required
    logged = logged_on(master)
    if has_ended and not master.read_only:  # disabling semi-sync confirms the commits that were waiting
        required |= authored_by(master, logged) if master.is_mariadb else logged
    elif not master.is_mariadb and not why_not_lossless(master):  # MariaDB lists waiting commits too
        required |= logged
    for server in servers:
        member = record.member(server.key)
        if member is not None and _shows_acknowledgements(server, member, master):
            held = authored_by(master, transactions_on(server, master))
            is_current = not member.is_detached and not member.is_ahead
            required |= held if is_current else held & logged
    return required


def _shows_acknowledgements(server: Instance, member: Member, master: Instance) -> bool:
    if member.role is not Role.REPLICA:
        return False
    if server.master_key == master.key:  # on MySQL, the master's own GTID set is exact
        return master.is_mariadb and server.semi_sync_replica_status
    is_outside = server.cluster_name != master.cluster_name
    return is_outside and (server.semi_sync_replica_enabled or bool(member.acknowledging_run))


def required_after_poll(record: ClusterRecord, master: Instance, servers: Iterable[Instance]) -> str:
    """Return the set to record."""
    required = required_gtids(record, master, servers)
    is_assumed = any(  # a successor counts as writable before its first poll
        entry.cause is DepartureCause.PROMOTED and entry.since >= master.seen_at
        for entry in master.departures
    )
    is_accepted = not master.read_only or record.kind is ClusterKind.STANDBY
    if required and master.is_last_check_valid and is_accepted and not is_assumed:
        required &= logged_on(master)
    return required.single_line()


def inherited_by(successor: Instance, old: Instance, record: ClusterRecord) -> str:
    """Return the set for a new master, which may have acknowledged commits after the old one's last poll."""
    required = parse_gtids_for(successor, record.required_gtids)
    if has_lossless_settings(old) or has_lossless_ended(old, record):
        required |= authored_by(old, logged_on(successor))
    return required.single_line()


def logged_on(server: Instance) -> TransactionSet:
    """Return the server's transactions. A leftover MariaDB replica position can name others too."""
    return parse_gtids_for(server, server.executed_gtid_set or server.gtid_binlog_state)
