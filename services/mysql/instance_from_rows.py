"""Updates an `Instance` from the rows of individual poll queries. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY, InstanceKey
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.model.versions import flavor
from services.mysql.column_values import flag, named_values, strip_newlines, text
from services.mysql.connection import Row
from services.mysql.poll_queries import GALERA_PROVIDER, REFUSED_CONNECTIONS

__all__ = ["apply_group", "apply_semi_sync", "apply_settings", "apply_variables"]

_NO_GROUP: dict[str, Any] = {
    name: getattr(Instance(key=NO_KEY), name)
    for name in (
        "replication_group_name", "replication_group_is_single_primary", "replication_group_member_state",
        "replication_group_member_role", "replication_group_members", "replication_group_primary_key",
    )
}  # fmt: skip


def apply_variables(instance: Instance, row: Row) -> Instance:
    """Return the instance updated with the system variables that can change at any time."""
    return with_fields(
        instance,
        {
            "server_id": int(row["server_id"]),
            "read_only": flag(row["read_only"]),
            "super_read_only": flag(row.get("super_read_only", 0)),
            "binlog_format": text(row.get("binlog_format")),
            "event_scheduler": row.get("event_scheduler") == "ON",
            "gtid_mode": text(row.get("gtid_mode")),
            "executed_gtid_set": strip_newlines(row.get("gtid_executed")),
            "gtid_purged": strip_newlines(row.get("gtid_purged")),
            "gtid_binlog_state": text(row.get("gtid_binlog_state")),
            "gtid_slave_pos": text(row.get("gtid_slave_pos")),
        },
    )


def apply_settings(instance: Instance, row: Row) -> Instance:
    """Return the instance updated with the settings that change rarely or only on restart."""
    version, comment = text(row["version"]), text(row["version_comment"])
    return with_fields(
        instance,
        {
            "reported_hostname": text(row.get("hostname")),
            "reported_host": text(row.get("report_host")),
            "server_uuid": text(row.get("server_uuid")),
            "version": version,
            "version_comment": comment,
            "flavor": flavor(version, comment),
            "binlog_row_image": text(row.get("binlog_row_image")),
            "log_bin_enabled": flag(row["log_bin"]),
            "log_replica_updates_enabled": flag(row["log_replica_updates"]),
            "relay_log_recovery": flag(row.get("relay_log_recovery", 0)),
            **{name: int(row[name]) for name in ("sync_relay_log", "sync_binlog") if name in row},
        },
    )


def apply_semi_sync(instance: Instance, variables: Iterable[Row], status: Iterable[Row]) -> Instance:
    """Return the instance updated with its semi-sync settings and status, under the old or new names."""
    values, states = named_values(variables), named_values(status)
    source = NEW_NAMES if NEW_NAMES.source_enabled in values else OLD_NAMES
    replica = NEW_NAMES if NEW_NAMES.replica_enabled in values else OLD_NAMES
    return with_fields(
        instance,
        {
            "uptime_seconds": _int_value(states, "uptime"),
            "refused_connections": _int_value(states, REFUSED_CONNECTIONS.lower()),
            "is_galera_node": states.get(GALERA_PROVIDER, "").lower() not in ("", "none"),
            "semi_sync_available": source.source_enabled in values and replica.replica_enabled in values,
            "semi_sync_master_new_names": source is NEW_NAMES,
            "semi_sync_replica_new_names": replica is NEW_NAMES,
            "semi_sync_master_enabled": values.get(source.source_enabled) == "ON",
            "semi_sync_master_timeout_ms": _int_value(values, source.timeout),
            "semi_sync_master_wait_count": _int_value(values, source.wait_count),
            "semi_sync_master_wait_point": values.get(source.wait_point, ""),
            "semi_sync_master_wait_no_replica": values.get(source.wait_no_replica, "ON") == "ON",
            "semi_sync_master_status": states.get(source.source_status) == "ON",
            "semi_sync_master_clients": _int_value(states, source.source_clients),
            "semi_sync_master_no_tx": _int_value(states, source.source_no_tx),
            "semi_sync_replica_enabled": values.get(replica.replica_enabled) == "ON",
            "semi_sync_replica_status": states.get(replica.replica_status) == "ON",
        },
    )


def _int_value(values: Mapping[str, str], name: str) -> int:
    value = values.get(name, "")
    return int(value) if value.isdigit() else 0


def apply_group(instance: Instance, variables: Iterable[Row], members: Iterable[Row]) -> Instance:
    """Return the instance updated with its replication group. Only single-primary groups are reported.

    An expelled member does not see a primary.
    """
    values = named_values(variables)
    own_row = None
    others: list[InstanceKey] = []
    primary = NO_KEY
    for row in members:
        if text(row["state"]) == "OFFLINE" or not row["host"]:
            continue
        key = InstanceKey(text(row["host"]), int(row["port"] or 0))
        if text(row["id"]) == instance.server_uuid:
            own_row = row
            key = instance.key
        else:
            others.append(key)
        if text(row["role"]) == "PRIMARY":
            primary = key
    name = values.get("group_replication_group_name", "")
    state = (text(own_row["state"]) if own_row is not None else "OFFLINE") if name else ""
    instance = with_fields(instance, {"group_state": state})
    if own_row is None or not name or not flag(values.get("group_replication_single_primary_mode")):
        return with_fields(instance, _NO_GROUP)
    return with_fields(
        instance,
        {
            "replication_group_name": name,
            "replication_group_is_single_primary": True,
            "replication_group_member_state": text(own_row["state"]),
            "replication_group_member_role": text(own_row["role"]),
            "replication_group_members": tuple(sorted(others)),
            "replication_group_primary_key": primary,
        },
    )
