"""Determines which transactions a replica has executed and retrieved.

MySQL reports both as GTID sets. MariaDB reports states and positions, which are compared with the failed
master's last known history; if that is inconclusive, the result is marked *unknown*. If no replica uses GTID,
positions in the master's binary log are used instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from services.model.coordinates import IncomparableCoordinatesError
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance, ThreadState
from services.model.log_prefix import LogPrefix
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet

_ER_READING_BINLOG = 1236  # the requested position is purged, or belongs to a different history


@dataclass(frozen=True, slots=True)
class ReplicaTransactions:
    executed: TransactionSet
    retrieved: TransactionSet
    purged: TransactionSet
    unreadable: str = ""
    """The reason why the replica's transactions could not be determined, or "" if they could."""
    unknown: bool = False
    """The replica may have more transactions, so no other is promoted (failover rule 10)."""

    @property
    def all(self) -> TransactionSet:
        return self.executed | self.retrieved


def empty_set_for(failed: Instance, replicas: Sequence[Instance]) -> TransactionSet:
    """Return an empty transaction set of the type that is used to compare these servers."""
    if any(server.is_mariadb for server in (failed, *replicas)):
        return MariadbGtidSet.EMPTY
    if replicas and not any(replica.using_oracle_gtid for replica in replicas):
        return LogPrefix.EMPTY
    return GtidSet.EMPTY


def executed_by(instance: Instance, *, like: TransactionSet) -> TransactionSet:
    """Return the server's executed transactions in the format of ``like``, or an empty set if unreadable."""
    try:
        if isinstance(like, LogPrefix):
            return LogPrefix.up_to(instance.self_coordinates)
        return parse_gtids(instance.executed, mariadb=isinstance(like, MariadbGtidSet))
    except GtidSyntaxError, IncomparableCoordinatesError:
        return like - like


def replica_transactions(failed: Instance, replica: Instance, none: TransactionSet) -> ReplicaTransactions:
    """Return the replica's executed, retrieved and purged sets, in the format of the empty set ``none``."""
    try:
        if isinstance(none, LogPrefix):
            return _parse_positions(replica)
        return _parse_mariadb(failed, replica) if isinstance(none, MariadbGtidSet) else _parse_mysql(replica)
    except GtidSyntaxError:
        mariadb = isinstance(none, MariadbGtidSet)
        return ReplicaTransactions(none, none, none, "its GTID sets cannot be read", unknown=mariadb)
    except IncomparableCoordinatesError as error:
        return ReplicaTransactions(
            none, none, none, f"its position cannot be compared: {error}", unknown=True
        )


def exclude_originated_on(
    transactions: TransactionSet, failed: Instance, replicas: Sequence[Instance]
) -> TransactionSet:
    """Remove the transactions that originated on the failed master, or entered the cluster through it.

    If the master was never polled successfully, it is identified by the UUID or ID that its replicas report.
    """
    external = {origin for channel in failed.external_channels for origin in channel.origins}
    return _without_origins(transactions, failed, replicas, external)


def authored_by(author: Instance, transactions: TransactionSet) -> TransactionSet:
    return transactions - _without_origins(transactions, author, (), set())


def _without_origins(
    transactions: TransactionSet, master: Instance, replicas: Sequence[Instance], more: set[str]
) -> TransactionSet:
    if isinstance(transactions, MariadbGtidSet):
        return transactions.without(
            _master_server_ids(master, replicas) | set(map(int, filter(str.isdigit, more)))
        )
    if not isinstance(transactions, GtidSet):
        return transactions - transactions  # a binary log position covers only the master's transactions
    uuids = {master.server_uuid, *(replica.master_uuid for replica in replicas), *more} - {"", "No"}
    return transactions.without(uuids)


def has_unapplied_events(replica: Instance) -> bool:
    held = replica_transactions(replica, replica, empty_set_for(replica, [replica]))
    return bool(held.unreadable or held.retrieved - held.executed)


def relay_log_caution(replica: Instance) -> str:
    """Warn of the usual way to repair a replica if it would lose the relay log. Otherwise return ""."""
    is_stopped = replica.using_mariadb_gtid and replica.applier_state is ThreadState.STOPPED
    if not is_stopped or start_discards_relay_log(replica):
        return ""
    return (
        f"do not run STOP SLAVE on {replica.key} or restart it, because MariaDB would discard its relay log"
    )


def start_discards_relay_log(replica: Instance) -> bool:
    """Return whether a START would discard the relay log, as on a fully stopped MariaDB GTID replica."""
    return (
        replica.using_mariadb_gtid
        and replica.receiver_state is ThreadState.STOPPED
        and replica.applier_state is ThreadState.STOPPED
    )


def _parse_mysql(replica: Instance) -> ReplicaTransactions:
    return ReplicaTransactions(
        GtidSet.parse(replica.executed_gtid_set),
        GtidSet.parse(replica.retrieved_gtid_set),
        _parse_purged(replica),
    )


def _parse_positions(replica: Instance) -> ReplicaTransactions:
    executed, retrieved = (
        LogPrefix.up_to(position) for position in (replica.exec_coordinates, replica.read_coordinates)
    )
    unreadable = "" if executed else "has not applied any of the master's binary log"
    return ReplicaTransactions(executed, executed | retrieved, LogPrefix.EMPTY, unreadable)


def _parse_purged(replica: Instance) -> GtidSet:
    try:
        return GtidSet.parse(replica.gtid_purged)
    except GtidSyntaxError:
        return GtidSet.EMPTY


def _parse_mariadb(failed: Instance, replica: Instance) -> ReplicaTransactions:
    none = MariadbGtidSet.EMPTY
    history = MariadbGtidSet.parse(failed.executed)
    masters = _master_server_ids(failed, [replica])
    applied = MariadbGtidSet.reached(replica.gtid_slave_pos, history, masters)
    executed = MariadbGtidSet.parse(replica.gtid_binlog_state) | applied
    if not replica.using_mariadb_gtid:
        why = "does not replicate by GTID, so the contents of its relay log are unknown"
        drained = replica.exec_coordinates == replica.read_coordinates
        return ReplicaTransactions(executed, none, none, "" if drained else why, unknown=not drained)
    if replica.last_io_errno == _ER_READING_BINLOG:
        why = "was refused by its source (error 1236): it may have a different history"
        return ReplicaTransactions(none, none, none, why, unknown=not executed <= history)
    retrieved = MariadbGtidSet.reached(replica.gtid_io_pos, history, masters)
    if replica.has_several_sources and history:
        # After a restart, the IO thread's position also includes the domains of the other sources.
        retrieved = retrieved.in_domains_of(history)
    # Only the master's history matters: other replicas never request this replica's errant transactions.
    purged = MariadbGtidSet.parse(replica.gtid_binlog_start) & applied
    return ReplicaTransactions(executed, retrieved, purged)


def _master_server_ids(failed: Instance, replicas: Iterable[Instance]) -> frozenset[int]:
    return frozenset({failed.server_id, *(replica.master_server_id for replica in replicas)}) - {0}
