"""Finds the transactions that a master applied as a replica without writing them to its binary log.

A server promoted without ``log_slave_updates`` cannot send what it had at its promotion. MySQL lists those
transactions in ``gtid_purged``, and refuses a replica that needs them. MariaDB can skip them silently.

No record of the promotion is needed: a MariaDB master keeps the ``gtid_slave_pos`` that it had then, across
``RESET SLAVE ALL`` and restarts.
"""

from __future__ import annotations

from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import format_gtids
from services.model.instance import Instance, ThreadState
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.model.versions import Version


def binlog_gap(source: Instance) -> MariadbGtidSet:
    """Return the transactions that a MariaDB server has applied but not logged. Raises GtidSyntaxError."""
    # The position of an external channel also covers transactions that are not meant for the replicas.
    if not source.is_mariadb or not source.gtid_slave_pos or source.external_channels:
        return MariadbGtidSet.EMPTY
    applied = MariadbGtidSet.parse(source.gtid_slave_pos)
    if not source.log_replica_updates_enabled:
        return applied
    if source.is_replica:
        return MariadbGtidSet.EMPTY
    # Enabling log_slave_updates after the promotion does not fill the gap. A position that the server's own
    # transactions do not follow is a leftover from before a reset of its binary logs.
    logged = MariadbGtidSet.parse(source.gtid_binlog_state)
    own = logged - logged.without([source.server_id])
    leftover = applied - MariadbGtidSet.reached(str(own), applied | own)
    return applied.in_domains_of(applied - logged) - applied.in_domains_of(leftover)


def missing_from_gap(held: str, source: Instance) -> MariadbGtidSet:
    """Return the part of the source's gap that a server lacks, given its GTIDs. Raises GtidSyntaxError."""
    if not (gap := binlog_gap(source)):
        return gap
    ours, theirs = MariadbGtidSet.parse(held), MariadbGtidSet.parse(source.executed)
    # A later GTID implies the earlier ones of its domain, unless it is errant. The source's own never are.
    shared = (ours & theirs) | (ours - ours.without([source.server_id]))
    return gap - MariadbGtidSet.reached(str(shared), theirs, [source.server_id])


def why_behind_gap(replica: Instance, source: Instance) -> str:
    """Return why the replica would skip transactions of a master, or "" if it would not.

    The relay log counts only if a running SQL thread will apply it.
    """
    if source.is_replica or not replica.is_mariadb:
        return ""
    applies = replica.applier_state is ThreadState.RUNNING and not replica.sql_delay_seconds
    try:
        missing = missing_from_gap(f"{replica.executed},{replica.gtid_io_pos if applies else ''}", source)
    except GtidSyntaxError as error:
        return f"the GTID sets of {replica.key} and {source.key} cannot be compared: {error}"
    return f"{replica.key} {gap_message(missing, source)}" if missing else ""


def without_unlogged_history(extra: TransactionSet, held: TransactionSet, master: Instance) -> TransactionSet:
    """Remove from a server's seemingly ``extra`` transactions those that the master has applied unlogged.

    The master's position names only the last of the former masters. It implies the transactions of earlier
    ones, provided that the server, which has ``held``, has passed that position too.
    """
    if not isinstance(extra, MariadbGtidSet) or not extra or not (gap := binlog_gap(master)):
        return extra
    if missing_from_gap(str(held), master):
        return extra
    return extra - MariadbGtidSet.reached(master.gtid_slave_pos, extra | gap)


def gap_message(missing: TransactionSet, source: Instance) -> str:
    filters = ", or its filters skipped them" if source.log_replica_updates_enabled else ""
    return (
        f"lacks {format_gtids(missing)}, which {source.key} cannot send, because it applied them without "
        f"{updates_variable(source)}{filters}"
    )


def updates_variable(server: Instance) -> str:
    """Return the server's name for ``log_replica_updates``."""
    has_old_name = server.is_mariadb or (5,) <= Version.parse(server.version).numbers < (8, 0, 26)
    return "log_slave_updates" if has_old_name else "log_replica_updates"
