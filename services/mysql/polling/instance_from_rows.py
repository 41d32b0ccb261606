"""Updates an `Instance` from the rows of individual poll queries. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY, InstanceKey
from services.model.master_settings import setting_values
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.model.versions import flavor
from services.mysql.connection import Row
from services.mysql.polling.poll_queries import GALERA_PROVIDER, REFUSED_CONNECTIONS
from services.mysql.protocol.column_values import flag, named_values, strip_newlines, text

_GALERA_STATES = {"1": "RECOVERING", "2": "ONLINE", "3": "ONLINE", "4": "ONLINE"}
"""The member state for each wsrep_local_state. A donor, and a node that has just been one, keep working."""
_NO_GROUP: dict[str, Any] = {
    name: getattr(Instance(key=NO_KEY), name)
    for name in (
        "replication_group_name", "replication_group_is_single_primary", "replication_group_member_state",
        "replication_group_member_role", "replication_group_members", "replication_group_primary_key",
        "unsettled_group_members",
    )
}  # fmt: skip


def apply_variables(instance: Instance, row: Row) -> Instance:
    return with_fields(instance, _variable_fields(row))


def _variable_fields(row: Row) -> dict[str, Any]:
    """Return the fields for the system variables that can change at any time."""
    return {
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
    }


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
            "system_utc_offsets": _format_offsets(row.get("january_offset"), row.get("july_offset")),
        },
    )


def _format_offsets(*minutes: Any) -> str:
    """Name a time zone by its distinct offsets from UTC. Return "" if they are unknown."""
    if None in minutes:
        return ""
    offsets = list(dict.fromkeys(map(int, minutes)))
    texts = (
        f"{'-' if offset < 0 else '+'}{abs(offset) // 60:02}:{abs(offset) % 60:02}" for offset in offsets
    )
    return "UTC" + ("/".join(texts) if any(offsets) else "")


def apply_master_settings(instance: Instance, variables: Sequence[Row]) -> Instance:
    """Return the instance updated with the settings that matter to a master, unless the query failed."""
    if not variables:
        return instance
    values = dict(named_values(variables))
    if instance.system_utc_offsets:  # MariaDB keeps the name from its start, such as CET or CEST
        values["system_time_zone"] = instance.system_utc_offsets
    workers, keeps_order = (
        values.get(f"replica_{name}") or values.get(f"slave_{name}")
        for name in ("parallel_workers", "preserve_commit_order")
    )
    admin_address = values.get("admin_address", "")  # without it, MySQL does not listen at admin_port
    return with_fields(
        instance,
        {
            "master_settings": setting_values(values),
            "admin_address": admin_address,
            "admin_port": _int_value(values, "admin_port" if admin_address else "extra_port"),
            "has_thread_pool": values.get("thread_handling") == "pool-of-threads",
            "may_reorder_commits": keeps_order == "OFF" and workers not in ("0", "1"),
            "skips_marked_events": values.get("replicate_events_marked_for_skip", "").startswith("FILTER"),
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
            "is_at_connection_limit": 0
            < _int_value(values, "max_connections")
            <= _int_value(states, "threads_connected"),
            "is_galera_node": is_galera(states),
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


def apply_group(instance: Instance, variables: Iterable[Row], members: Sequence[Row]) -> Instance:
    """Return the instance updated with its replication group. An expelled member sees no primary."""
    values = named_values(variables)
    own_row = None
    others: list[InstanceKey] = []
    unsettled: list[tuple[InstanceKey, str]] = []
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
        if text(row["state"]) in ("RECOVERING", "UNREACHABLE"):
            unsettled.append((key, text(row["state"])))
    name = values.get("group_replication_group_name", "")
    state = (text(own_row["state"]) if own_row is not None else "OFFLINE") if name else ""
    unreachable = sum(text(row["state"]) == "UNREACHABLE" for row in members)
    has_quorum = not unreachable or 2 * unreachable < len(members)
    instance = with_fields(
        instance, {"group_state": state, "configured_group": name, "has_group_quorum": has_quorum}
    )
    if own_row is None or not name:
        return with_fields(instance, _NO_GROUP)
    return with_fields(
        instance,
        {
            "replication_group_name": name,
            "replication_group_is_single_primary": flag(values.get("group_replication_single_primary_mode")),
            "replication_group_member_state": text(own_row["state"]),
            "replication_group_member_role": text(own_row["role"]),
            "replication_group_members": tuple(sorted(others)),
            "replication_group_primary_key": primary,
            "unsettled_group_members": tuple(sorted(unsettled)),
        },
    )


def is_galera(status: Mapping[str, str]) -> bool:
    return status.get(GALERA_PROVIDER, "").lower() not in ("", "none")


def apply_galera(instance: Instance, values: Mapping[str, str]) -> Instance:
    """Describe a Galera node like a member of a multi-primary group, given its wsrep variables and status."""
    uuid, status = values.get("wsrep_cluster_state_uuid", ""), values.get("wsrep_cluster_status", "").lower()
    if not uuid.strip("0-"):
        return with_fields(instance, _NO_GROUP)
    others = set()
    for index, address in enumerate(values.get("wsrep_incoming_addresses", "").split(",")):
        host, _, port = address.rpartition(":")
        if host and port.isdigit() and str(index) != values.get("wsrep_local_index"):
            others.add(InstanceKey(host.strip("[]"), int(port) or instance.key.port))
    state = _GALERA_STATES.get(values.get("wsrep_local_state", "")) if status == "primary" else None
    if state and values.get("wsrep_reject_queries", "NONE") != "NONE":
        state = "RECOVERING"  # the state of a member that does not serve clients
    has_gtids = flag(values.get("wsrep_gtid_mode"))
    return with_fields(
        instance,
        {
            # A cluster that was restored from another one's backup keeps its UUID.
            "replication_group_name": f"{values.get('wsrep_cluster_name', '')}/{uuid}",
            "replication_group_member_state": state or "ERROR",
            "replication_group_member_role": "PRIMARY",
            "replication_group_members": tuple(sorted(others - {instance.key})),
            "has_group_quorum": status != "non-primary",
            "galera_gtid_domain": _int_value(values, "wsrep_gtid_domain_id") if has_gtids else None,
        },
    )
