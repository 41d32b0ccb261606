"""Converts rows of orchestrator's tables to store rows. All values arrive as strings and are validated."""

from __future__ import annotations

import hashlib
import secrets
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from sqlalchemy import Table

from services.config import Settings
from services.host.times import add_seconds
from services.model.classification import RULES_BY_QUERY
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import MASTER_RECOVERY, NOT_MASTER_RECOVERY, AnalysisEntry, Recovery
from services.model.records.registrations import RecoveriesDisabled
from services.store import schema
from services.store.instances import unobserved_row
from services.store.recovery_rows import recovery_columns
from services.store.recovery_switches import switch_row
from services.store.rows import key_columns
from services.store.schema import LONGEST_NAME, LONGEST_TEXT, LONGEST_WORD

OrchestratorRow = Mapping[str, str]
Ours = dict[str, Any]
Tables = dict[str, list[dict[str, str]]]
"""Rows keyed by the name of the orchestrator table."""

_RULES = RULES_BY_QUERY | {"must"}


@dataclass(frozen=True, slots=True)
class _Mapping:
    what: str
    table: Table
    identity: str
    """The store columns that identify a row, used to skip rows that already exist."""
    columns: str
    """The orchestrator columns to read."""
    convert: Callable[[OrchestratorRow, Settings, str], Ours | None]
    """Converts a row, given the settings and the current time. Returns None if the row is not in effect."""


def convert_tables(
    tables: Tables, settings: Settings, now: str
) -> tuple[dict[str, list[Ours]], Counter[str]]:
    """Convert orchestrator's rows. Returns store rows and counts of unreadable rows, by source table."""
    store_rows: dict[str, list[Ours]] = {}
    unreadable = Counter[str]()
    for name, kind in KINDS.items():
        for row in tables.get(name, ()):
            try:
                store_row = kind.convert(row, settings, now)
            except KeyError, ValueError, OverflowError:
                unreadable[name] += 1
            else:
                if store_row is not None:
                    store_rows.setdefault(name, []).append(store_row)
    return store_rows, unreadable


def _convert_recovery_switch(row: OrchestratorRow, _settings: Settings, _now: str) -> Ours | None:
    return switch_row(RecoveriesDisabled()) if row["disable_recovery"] == "1" else None


def _convert_alias(row: OrchestratorRow, _settings: Settings, _now: str) -> Ours:
    """Convert a manually set cluster alias. Other aliases are detected again."""
    master = _valid_key(InstanceKey.parse(row["cluster_name"]))
    return {
        "id": secrets.token_hex(16),
        "master_host": master.hostname,
        "master_port": master.port,
        "alias": row["alias"][:LONGEST_NAME],
        "domain": "",
        "promoted_at": "",
    }


def _convert_server(row: OrchestratorRow, _settings: Settings, _now: str) -> Ours:
    return unobserved_row(_key(row))


def _convert_rule(row: OrchestratorRow, settings: Settings, now: str) -> Ours:
    rule = row.get("promotion_rule", "neutral")
    if rule not in _RULES:
        raise ValueError(rule)
    until = add_seconds(now, 60.0 * settings.CandidateInstanceExpireMinutes)
    return {**key_columns(_key(row)), "promotion_rule": rule, "last_suggested": now, "expires_at": until}


def _convert_period(row: OrchestratorRow, _settings: Settings, now: str) -> Ours | None:
    """Convert a downtime or maintenance period. Returns None if it has ended."""
    if row.get("downtime_active", row.get("maintenance_active", "1")) != "1":
        return None
    ends_at = _utc_time(row["end_timestamp"])
    if ends_at <= now:
        return None
    return {
        **key_columns(_key(row)),
        "owner": row.get("owner", "")[:LONGEST_NAME],
        "reason": row.get("reason", "")[:LONGEST_TEXT],
        "begins_at": min(_utc_time(row.get("begin_timestamp") or now), now),
        "ends_at": ends_at,
    }


def _convert_tag(row: OrchestratorRow, _settings: Settings, _now: str) -> Ours:
    name, value = row["tag_name"][:LONGEST_WORD].strip(), row.get("tag_value", "")[:LONGEST_NAME]
    return {**key_columns(_key(row)), "name": name, "value": value}


def _convert_pool_member(row: OrchestratorRow, settings: Settings, now: str) -> Ours:
    pool = row["pool"][:LONGEST_WORD].strip()
    until = add_seconds(now, 60.0 * settings.InstancePoolExpiryMinutes)
    return {**key_columns(_key(row)), "pool": pool, "registered_at": now, "expires_at": until}


def _convert_unresolve(row: OrchestratorRow, settings: Settings, now: str) -> Ours:
    host, name = (
        _valid_key(InstanceKey(row[col].strip(), 1)).hostname for col in ("hostname", "unresolved_hostname")
    )
    until = add_seconds(now, 60.0 * max(1, settings.ExpiryHostnameResolvesMinutes))
    return {"host": host, "unresolved_host": name, "registered_at": now, "expires_at": until}


def _convert_recovery(row: OrchestratorRow, settings: Settings, _now: str) -> Ours:
    """Convert a recovery. It is always imported as finished, and keeps the block it had in orchestrator."""
    failed, began, analysis = (_key(row), _utc_time(row["start_active_period"]), row.get("analysis", "")[:64])
    digest = hashlib.sha256(f"{failed} {began}".encode()).hexdigest()
    successor = _key(row, "successor_") if row.get("successor_hostname") else NO_KEY
    is_successful = row.get("is_successful") == "1"
    is_acknowledged = row.get("acknowledged") == "1"
    blocks = is_successful and row.get("in_active_period") == "1" and not is_acknowledged
    replicas = _parse_keys(row.get("slave_hosts", ""))
    promotes = analysis.startswith(("DeadMaster", "DeadCoMaster"))
    recovery = Recovery(
        uid=row.get("uid", "")[:96].strip() or f"0:{digest}",
        analysis_entry=AnalysisEntry(
            analyzed_instance_key=failed,
            analysis=analysis,
            cluster_name=row.get("cluster_name", "")[:LONGEST_NAME],
            cluster_alias=row.get("cluster_alias", "")[:LONGEST_NAME],
            cluster_id=digest[:32],  # a placeholder until the successor's cluster is found
            count_replicas=len(replicas),
            replicas=replicas,
        ),
        term=0,
        type=MASTER_RECOVERY if promotes else "IntermediateMasterRecovery",
        recovery_type="MasterRecoveryGTID" if promotes else NOT_MASTER_RECOVERY,
        processing_node_hostname=row.get("processing_node_hostname", "")[:LONGEST_NAME],
        recovery_start_timestamp=began,
        recovery_end_timestamp=_utc_time(row.get("end_recovery") or began),
        is_successful=is_successful,
        successor_key=successor,
        acknowledged=is_acknowledged,
        acknowledged_at=began if is_acknowledged else "",
        lost_replicas=_parse_keys(row.get("lost_slaves", "")),
        all_errors=tuple(row.get("all_errors", "")[:LONGEST_TEXT].splitlines()),
        blocked_until=add_seconds(began, settings.RecoveryPeriodBlockSeconds) if blocks else "",
    )
    return recovery_columns(recovery)


def _key(row: OrchestratorRow, prefix: str = "") -> InstanceKey:
    return _valid_key(InstanceKey(row[f"{prefix}hostname"].strip(), int(row[f"{prefix}port"])))


def _parse_keys(text: str) -> tuple[InstanceKey, ...]:
    return tuple(InstanceKey.parse(address) for address in text.split(",") if address)


def _valid_key(key: InstanceKey) -> InstanceKey:
    if not key.is_server_address or not 0 < key.port < 65536 or len(key.hostname) > LONGEST_NAME:
        raise ValueError(str(key))
    return key


def _utc_time(text: str) -> str:
    """Convert a timestamp to the store's format. orchestrator's timestamps are in UTC."""
    at = datetime.fromisoformat(text.replace("Z", "+00:00"))
    in_utc = at.replace(tzinfo=UTC) if at.tzinfo is None else at.astimezone(UTC)
    if in_utc.year < 1970:
        raise ValueError(text)
    return in_utc.strftime("%Y-%m-%dT%H:%M:%SZ")


_PERIOD = "hostname port downtime_active maintenance_active begin_timestamp end_timestamp owner reason"
_RECOVERY = (
    "uid hostname port analysis cluster_name cluster_alias slave_hosts processing_node_hostname acknowledged "
    "in_active_period start_active_period end_recovery is_successful successor_hostname successor_port "
    "lost_slaves all_errors"
)
KINDS = {
    "global_recovery_disable": _Mapping(
        "", schema.SETTINGS, "name", "disable_recovery", _convert_recovery_switch
    ),
    "candidate_database_instance": _Mapping(
        "promotion rules", schema.PROMOTION_RULES, "host port", "hostname port promotion_rule", _convert_rule
    ),
    "database_instance_downtime": _Mapping(
        "downtimes", schema.DOWNTIMES, "host port", _PERIOD, _convert_period
    ),
    "database_instance_maintenance": _Mapping(
        "maintenances", schema.MAINTENANCES, "host port", _PERIOD, _convert_period
    ),
    "database_instance_tags": _Mapping(
        "tags", schema.INSTANCE_TAGS, "host port name", "hostname port tag_name tag_value", _convert_tag
    ),
    "database_instance_pool": _Mapping(
        "members of pools", schema.POOL_MEMBERS, "host port pool", "hostname port pool", _convert_pool_member
    ),
    "hostname_unresolve": _Mapping(
        "registered host names",
        schema.HOSTNAME_UNRESOLVES,
        "host",
        "hostname unresolved_hostname",
        _convert_unresolve,
    ),
    "cluster_alias_override": _Mapping(
        "cluster aliases", schema.CLUSTERS, "master_host master_port", "cluster_name alias", _convert_alias
    ),
    "topology_recovery": _Mapping(
        "unacknowledged recoveries", schema.RECOVERIES, "uid", _RECOVERY, _convert_recovery
    ),
    "database_instance": _Mapping(
        "servers", schema.KNOWN_INSTANCES, "host port", "hostname port cluster_name", _convert_server
    ),
}
"""The tables in import order. Servers come last, so that anything that blocks a recovery precedes polling."""
