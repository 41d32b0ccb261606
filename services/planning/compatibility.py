"""Checks whether one server can replicate from another. All planners use ``why_cannot_follow`` for this.

Credentials are checked in ``services.changes.preflight``. Network access from the replica to the source,
``binlog_row_image``, and purged binary logs without GTID are not checked.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.model.binlog_gap import why_behind_gap
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.instance import Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.rejoin_state import rebuild_advice
from services.model.transactions import TransactionSet
from services.model.versions import Version

_FORMATS = ("STATEMENT", "MIXED", "ROW")


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicationPolicy:
    verify_filters: bool = False
    lower_version_allowed: bool = False
    reasonable_maintenance_lag_seconds: float = 20


@dataclass(frozen=True, slots=True)
class GtidGap:
    purged: TransactionSet = GtidSet.EMPTY
    """Transactions that the replica needs and the source has purged from its binary logs."""
    errant: TransactionSet = GtidSet.EMPTY
    """Errant transactions of the source that the replica would receive."""


def keeps_relay_log(replica: Instance) -> bool:
    """Return whether retrieved transactions survive a change of source. MariaDB has to apply them first."""
    return replica.applier_state is ThreadState.RUNNING and not (
        replica.is_mariadb and replica.sql_delay_seconds
    )


def why_cannot_follow(
    replica: Instance,
    source: Instance,
    policy: ReplicationPolicy,
    gap: GtidGap | None = None,
    *,
    in_place_of: Instance | None = None,
) -> str:
    """Return the first reason why ``replica`` cannot replicate from ``source``, or "" if it can.

    A failover passes the ``gap`` that will remain after the catch-up. By default it comes from the last
    polls. If ``in_place_of`` is given, the new source must supply the same data as that server.
    """
    if reason := why_settings_incompatible(replica, source, policy):
        return f"{replica.key} cannot replicate from {source.key}. Reason: {reason}"
    if in_place_of is not None and not _supplies_same_data(replica, in_place_of, source):
        return f"{source.key} and {in_place_of.key} have different replication filters"
    if gap is None:
        if reason := _why_gtid_mismatch(replica, source) if replica.uses_gtid else "":
            return reason
        if reason := why_would_skip(replica, source):
            return reason
        try:
            gap = _polled_gap(replica, source)
        except GtidSyntaxError as error:
            return _incomparable_message(replica, source, error)
    return why_purged(replica, source, gap.purged) or _why_errant(replica, source, gap.errant)


def why_cannot_follow_successor(replica: Instance, successor: Instance, policy: ReplicationPolicy) -> str:
    """Check a server that will have all of the successor's transactions, and needs only its new ones."""
    return why_cannot_follow(replica, with_fields(successor, {"master_key": NO_KEY}), policy, GtidGap())


def why_would_skip(replica: Instance, source: Instance) -> str:
    """Return why a MariaDB replica would silently skip transactions that the source never logged, or ""."""
    reason = why_behind_gap(replica, source)
    return (
        f"{reason}: let it fetch them from a server that logged them, or {rebuild_advice(replica)}"
        if reason
        else ""
    )


def why_settings_incompatible(replica: Instance, source: Instance, policy: ReplicationPolicy) -> str:
    """Run only those replication checks that depend on server settings, for ``can-replicate-from``."""
    checks = (
        _why_no_binlog(replica, source),
        "" if policy.lower_version_allowed else _why_lower_version(replica, source),
        _why_server_refuses(replica, source),
        _why_format_mismatch(replica, source),
        _why_filtered(replica, source) if policy.verify_filters else "",
        _why_duplicate_id(replica, source),
        _why_delayed(replica, source, policy),
    )
    return next(filter(None, checks), "")


def why_cannot_auto_position(replica: Instance, source: Instance) -> str:
    try:
        return (
            _why_gtid_mismatch(replica, source)
            or why_would_skip(replica, source)
            or why_purged(replica, source, _polled_gap(replica, source).purged)
        )
    except GtidSyntaxError as error:
        return _incomparable_message(replica, source, error)


def why_purged(replica: Instance, source: Instance, purged: TransactionSet) -> str:
    return (
        f"{source.key} has purged GTID entries not found on {replica.key}: {purged} (error 1236)"
        if purged
        else ""
    )


def is_older(replica: Instance, source: Instance) -> bool:
    """Return whether the replica runs an older release series than the source, ignoring patch levels."""
    if replica.version == source.version:
        return False
    return Version.parse(replica.version).numbers[:2] < Version.parse(source.version).numbers[:2]


def _incomparable_message(replica: Instance, source: Instance, error: GtidSyntaxError) -> str:
    return f"the GTID sets of {replica.key} and {source.key} cannot be compared: {error}"


def _why_gtid_mismatch(replica: Instance, source: Instance) -> str:
    if (replica.using_mariadb_gtid and source.is_mariadb) or (
        replica.using_oracle_gtid and source.supports_oracle_gtid
    ):
        return ""
    return f"{replica.key} and {source.key} are not GTID compatible"


def _polled_gap(replica: Instance, source: Instance) -> GtidGap:
    by_gtid = replica.uses_gtid if replica.is_replica else source.uses_gtid or not source.is_replica
    if not by_gtid or not (source.gtid_purged or source.gtid_binlog_start or source.gtid_errant):
        return GtidGap()
    retrieved = replica.retrieved_gtid_set or replica.gtid_io_pos if keeps_relay_log(replica) else ""
    held = ",".join(filter(None, (replica.executed, retrieved)))
    if source.is_mariadb:
        return GtidGap(
            MariadbGtidSet.parse(_gtids_ahead_of(source.gtid_binlog_start, held)) - MariadbGtidSet.parse(held)
        )
    has = GtidSet.parse(held)
    errant = GtidSet.parse(source.gtid_errant if source.key != replica.master_key else "")
    return GtidGap(GtidSet.parse(source.gtid_purged) - has, errant - has)


def _gtids_ahead_of(state: str, held: str) -> str:
    """Return the GTIDs in ``state`` that are ahead of ``held``. MariaDB compares by domain, not server ID."""

    def gtids(text: str) -> list[list[str]]:
        return [part.strip().split("-") for part in text.split(",") if part.strip()]

    reached: dict[str, int] = {}
    for domain, _, number in gtids(held):
        reached[domain] = max(reached.get(domain, 0), int(number))
    return ",".join("-".join(gtid) for gtid in gtids(state) if int(gtid[2]) > reached.get(gtid[0], 0))


def _why_errant(replica: Instance, source: Instance, errant: TransactionSet) -> str:
    if not errant:
        return ""
    return (
        f"{source.key} has errant transactions, which {replica.key} would get: {errant} "
        "(gtid-errant-inject-empty makes them harmless)"
    )


def _supplies_same_data(replica: Instance, previous: Instance, source: Instance) -> bool:
    """Check for equivalent filters. Stricter ones silently drop rows; looser ones fail on missing tables."""
    is_upstream = source.key == previous.master_key
    rules, logged = _filters(previous), previous.binlog_filters
    gets_no_less = is_upstream or (_filters(source) in ("", rules) and source.binlog_filters in ("", logged))
    gets_no_more = rules in ("", _filters(source), _filters(replica)) and logged in (
        "",
        source.binlog_filters,
    )
    return gets_no_less and gets_no_more


def _filters(host: Instance) -> str:
    """Return the server's replication filters. Filters stored without their rules match no other server."""
    return (host.replication_filters or f"unknown on {host.key}") if host.has_replication_filters else ""


def _why_no_binlog(replica: Instance, source: Instance) -> str:
    if replica.key == source.key:
        return f"instance cannot replicate from itself: {replica.key}"
    if not source.log_bin_enabled:
        return f"instance does not have binary logs enabled: {source.key}"
    if source.is_replica and not source.log_replica_updates_enabled:
        return f"instance does not have log_slave_updates enabled: {source.key}"
    return ""


def _why_lower_version(replica: Instance, source: Instance) -> str:
    if not is_older(replica, source):
        return ""
    return (
        f"instance {replica.key} has version {replica.version}, which is lower than {source.version} on "
        f"{source.key} (LowerReplicaVersionAllowed)"
    )


def _why_format_mismatch(replica: Instance, source: Instance) -> str:
    if not (replica.log_bin_enabled and replica.log_replica_updates_enabled):
        return ""
    formats = (replica.binlog_format, source.binlog_format)
    if any(name not in _FORMATS for name in formats) or _FORMATS.index(formats[0]) >= _FORMATS.index(
        formats[1]
    ):
        return ""
    return (
        f"cannot replicate from {source.binlog_format} binlog format on {source.key} to "
        f"{replica.binlog_format} on {replica.key}"
    )


def _why_filtered(replica: Instance, source: Instance) -> str:
    if source.has_replication_filters and not replica.has_replication_filters:
        return f"{source.key} has replication filters (VerifyReplicationFilters)"
    return ""


def _why_server_refuses(replica: Instance, source: Instance) -> str:
    if not replica.accepts_newer_source and is_older(replica, source):
        return f"{source.key} is newer, and replica_allow_higher_version_source is OFF on {replica.key}"
    if source.has_innodb_binlog and replica.is_replica and not replica.uses_gtid:
        return f"{source.key} has binlog_storage_engine = innodb, which needs GTID on {replica.key}"
    is_plain = replica.is_replica and not replica.allow_tls and replica.master_key != source.key
    if is_plain and ("require_secure_transport", "ON") in (source.master_settings or ()):
        return f"{source.key} has require_secure_transport = ON, and {replica.key} replicates without TLS"
    return ""


def _why_duplicate_id(replica: Instance, source: Instance) -> str:
    if replica.server_id == source.server_id:
        return f"identical server id: {source.key} and {replica.key} both have {replica.server_id}"
    if replica.server_uuid and replica.server_uuid == source.server_uuid:
        return f"identical server UUID: {source.key} and {replica.key} both have {replica.server_uuid}"
    return ""


def _why_delayed(replica: Instance, source: Instance, policy: ReplicationPolicy) -> str:
    delay = source.sql_delay_seconds
    if replica.sql_delay_seconds < delay and delay > policy.reasonable_maintenance_lag_seconds:
        return (
            f"{source.key} has higher SQL_Delay ({delay} seconds) than {replica.key} does "
            f"({replica.sql_delay_seconds} seconds)"
        )
    return ""
