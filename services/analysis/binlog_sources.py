"""Decides which replicas may serve readers of the binary log, such as change data capture.

Such a reader must see only what every possible successor will have, and in the same order on each server.
The proxy picks one of these replicas and stays with it, so a change of leader moves no reader.
"""

from __future__ import annotations

from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance, ThreadState
from services.model.rejoin_state import errant_or_extra_gtids
from services.model.topology.merging import has_lossless_settings


def why_log_differs(server: Instance) -> str:
    """Return why the server's binary log is no exact copy of its source's, or ""."""
    checks = (
        (not server.is_replica or (server.is_co_master and not server.read_only), "not a replica"),
        (not (server.log_bin_enabled and server.log_replica_updates_enabled), "does not log its updates"),
        (not server.is_mariadb and server.gtid_mode != "ON", "has no GTIDs"),
        (server.may_reorder_commits, "does not preserve the commit order"),
        (server.has_replication_filters or server.binlog_filters or server.skips_marked_events, "filtered"),
        (server.sql_delay_seconds, "delayed"),
        (server.has_several_sources or server.numbers_anonymous, "has transactions of other sources"),
        (server.has_skipped_transaction, "has skipped a transaction"),
        (server.unverified_tables, "has unverified tables"),  # a reader takes its snapshot there too
    )
    return next((reason for applies, reason in checks if applies), "")


def why_log_unprotected(server: Instance, master: Instance) -> str:
    """Return why the server may log transactions that a successor will lack, or "".

    A change of master causes each of these for a moment.
    """
    if server.master_key != master.key and not master.in_group:
        return "not a direct replica"
    if errant_or_extra_gtids(server, master):
        return "has errant transactions"
    record = master.durability
    is_connected = server.receiver_state is ThreadState.RUNNING
    acknowledges = server.semi_sync_replica_status if is_connected else server.semi_sync_replica_enabled
    if record.is_protected and not server.is_last_check_valid:  # it may have been released since
        acknowledges = server.key in record.replicas
    is_lossless = record.is_protected or has_lossless_settings(master)
    return "does not acknowledge commits" if is_lossless and not acknowledges else ""


def has_shorter_log(server: Instance, other: Instance) -> bool:
    """Return whether the other's binary logs still have transactions that this server's no longer have."""
    own, others = (one.gtid_purged or one.gtid_binlog_start for one in (server, other))
    if own == others or not own:
        return False
    try:
        deleted, also_deleted = (parse_gtids(text, mariadb=server.is_mariadb) for text in (own, others))
    except GtidSyntaxError:
        return False
    return bool(deleted - also_deleted) and not also_deleted - deleted
