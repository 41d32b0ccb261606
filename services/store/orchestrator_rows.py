"""Rows of orchestrator's tables as rows of ours. Every value arrives as a text, and is checked here."""

from __future__ import annotations

import hashlib
import secrets
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any

from sqlalchemy import Table

from services.config import Settings
from services.host.times import shifted
from services.model.classification import RULES_BY_QUERY
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import MASTER_RECOVERY, NOT_MASTER_RECOVERY, AnalysisEntry, Recovery
from services.model.records.registrations import RecoveriesOff
from services.store import schema
from services.store.recovery_rows import recovery_columns
from services.store.recovery_switches import switch_row
from services.store.rows import key_columns
from services.store.schema import LONGEST_NAME, LONGEST_TEXT, LONGEST_WORD

__all__ = ["KINDS", "Ours", "Tables", "converted"]

Theirs = Mapping[str, str]
Ours = dict[str, Any]
Tables = dict[str, list[dict[str, str]]]
"""Rows by the name of orchestrator's table."""

_RULES = RULES_BY_QUERY | {"must"}


@dataclass(frozen=True, slots=True)
class _Kind:
    what: str
    table: Table
    identity: str
    """Our columns by which a row is known to be there already."""
    columns: str
    """Theirs that are read."""
    convert: Callable[[Theirs, Settings, str], Ours | None]
    """Takes the time too. None: it is over."""


def converted(tables: Tables, settings: Settings, now: str) -> tuple[dict[str, list[Ours]], Counter[str]]:
    """Our rows, and the number of those that are unreadable, both by the name of their table."""
    ours: dict[str, list[Ours]] = {}
    unreadable = Counter[str]()
    for name, kind in KINDS.items():
        for row in tables.get(name, ()):
            try:
                made = kind.convert(row, settings, now)
            except (KeyError, ValueError, OverflowError):
                unreadable[name] += 1
            else:
                if made is not None:
                    ours.setdefault(name, []).append(made)
    return ours, unreadable


def _switch(row: Theirs, _settings: Settings, _now: str) -> Ours | None:
    return switch_row(RecoveriesOff()) if row["disable_recovery"] == "1" else None


def _alias(row: Theirs, _settings: Settings, _now: str) -> Ours:
    """One that was set by hand; others are detected again."""
    master = _checked(InstanceKey.parse(row["cluster_name"]))
    return {
        "id": secrets.token_hex(16),
        "master_host": master.hostname,
        "master_port": master.port,
        "alias": row["alias"][:LONGEST_NAME],
        "domain": "",
        "promoted_at": "",
    }


def _server(row: Theirs, _settings: Settings, _now: str) -> Ours:
    return {**key_columns(_key(row)), "facts": "", "cluster_id": "", "last_seen": ""}


def _rule(row: Theirs, settings: Settings, now: str) -> Ours:
    rule = row.get("promotion_rule", "neutral")
    if rule not in _RULES:
        raise ValueError(rule)
    until = shifted(now, 60.0 * settings.CandidateInstanceExpireMinutes)
    return {**key_columns(_key(row)), "promotion_rule": rule, "last_suggested": now, "expires_at": until}


def _period(row: Theirs, _settings: Settings, now: str) -> Ours | None:
    """A downtime or a maintenance."""
    if row.get("downtime_active", row.get("maintenance_active", "1")) != "1":
        return None
    ends_at = _time(row["end_timestamp"])
    if ends_at <= now:
        return None
    return {
        **key_columns(_key(row)),
        "owner": row.get("owner", "")[:LONGEST_NAME],
        "reason": row.get("reason", "")[:LONGEST_TEXT],
        "begins_at": min(_time(row.get("begin_timestamp") or now), now),
        "ends_at": ends_at,
    }


def _tag(row: Theirs, _settings: Settings, _now: str) -> Ours:
    name, value = row["tag_name"][:LONGEST_WORD].strip(), row.get("tag_value", "")[:LONGEST_NAME]
    return {**key_columns(_key(row)), "name": name, "value": value}


def _pool_member(row: Theirs, settings: Settings, now: str) -> Ours:
    pool, until = row["pool"][:LONGEST_WORD].strip(), shifted(now, 60.0 * settings.InstancePoolExpiryMinutes)
    return {**key_columns(_key(row)), "pool": pool, "registered_at": now, "expires_at": until}


def _unresolve(row: Theirs, settings: Settings, now: str) -> Ours:
    host, name = (
        _checked(InstanceKey(row[one].strip(), 1)).hostname for one in ("hostname", "unresolved_hostname")
    )
    until = shifted(now, 60.0 * max(1, settings.ExpiryHostnameResolvesMinutes))
    return {"host": host, "unresolved_host": name, "registered_at": now, "expires_at": until}


def _recovery(row: Theirs, settings: Settings, _now: str) -> Ours:
    """It has ended here in any case, and blocks the next one for as long as it would have there."""
    failed, began, analysis = _key(row), _time(row["start_active_period"]), row.get("analysis", "")[:64]
    digest = hashlib.sha256(f"{failed} {began}".encode()).hexdigest()
    successor = _key(row, "successor_") if row.get("successor_hostname") else NO_KEY
    is_successful = row.get("is_successful") == "1"
    is_acknowledged = row.get("acknowledged") == "1"
    blocks = is_successful and row.get("in_active_period") == "1" and not is_acknowledged
    replicas = _keys(row.get("slave_hosts", ""))
    promotes = analysis.startswith(("DeadMaster", "DeadCoMaster"))
    recovery = Recovery(
        uid=row.get("uid", "")[:96].strip() or f"0:{digest}",
        analysis_entry=AnalysisEntry(
            analyzed_instance_key=failed,
            analysis=analysis,
            cluster_name=row.get("cluster_name", "")[:LONGEST_NAME],
            cluster_alias=row.get("cluster_alias", "")[:LONGEST_NAME],
            cluster_id=digest[:32],  # until the cluster of its successor is found
            count_replicas=len(replicas),
            replicas=replicas,
        ),
        term=0,
        type=MASTER_RECOVERY if promotes else "IntermediateMasterRecovery",
        recovery_type="MasterRecoveryGTID" if promotes else NOT_MASTER_RECOVERY,
        processing_node_hostname=row.get("processing_node_hostname", "")[:LONGEST_NAME],
        recovery_start_timestamp=began,
        recovery_end_timestamp=_time(row.get("end_recovery") or began),
        is_successful=is_successful,
        successor_key=successor,
        acknowledged=is_acknowledged,
        acknowledged_at=began if is_acknowledged else "",
        lost_replicas=_keys(row.get("lost_slaves", "")),
        all_errors=tuple(row.get("all_errors", "")[:LONGEST_TEXT].splitlines()),
        blocked_until=shifted(began, settings.RecoveryPeriodBlockSeconds) if blocks else "",
    )
    return recovery_columns(recovery)


def _key(row: Theirs, prefix: str = "") -> InstanceKey:
    return _checked(InstanceKey(row[f"{prefix}hostname"].strip(), int(row[f"{prefix}port"])))


def _keys(text: str) -> tuple[InstanceKey, ...]:
    return tuple(InstanceKey.parse(one) for one in text.split(",") if one)


def _checked(key: InstanceKey) -> InstanceKey:
    if not key.names_a_server or not 0 < key.port < 65536 or len(key.hostname) > LONGEST_NAME:
        raise ValueError(str(key))
    return key


def _time(text: str) -> str:
    """In the store's format. orchestrator's times are in UTC."""
    at = datetime.fromisoformat(text.replace("Z", "+00:00"))
    in_utc = at.replace(tzinfo=timezone.utc) if at.tzinfo is None else at.astimezone(timezone.utc)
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
    "global_recovery_disable": _Kind("", schema.SETTINGS, "name", "disable_recovery", _switch),
    "candidate_database_instance": _Kind(
        "promotion rules", schema.PROMOTION_RULES, "host port", "hostname port promotion_rule", _rule
    ),
    "database_instance_downtime": _Kind("downtimes", schema.DOWNTIMES, "host port", _PERIOD, _period),
    "database_instance_maintenance": _Kind(
        "maintenances", schema.MAINTENANCES, "host port", _PERIOD, _period
    ),
    "database_instance_tags": _Kind(
        "tags", schema.INSTANCE_TAGS, "host port name", "hostname port tag_name tag_value", _tag
    ),
    "database_instance_pool": _Kind(
        "members of pools", schema.POOL_MEMBERS, "host port pool", "hostname port pool", _pool_member
    ),
    "hostname_unresolve": _Kind(
        "registered host names",
        schema.HOSTNAME_UNRESOLVES,
        "host",
        "hostname unresolved_hostname",
        _unresolve,
    ),
    "cluster_alias_override": _Kind(
        "cluster aliases", schema.CLUSTERS, "master_host master_port", "cluster_name alias", _alias
    ),
    "topology_recovery": _Kind("unacknowledged recoveries", schema.RECOVERIES, "uid", _RECOVERY, _recovery),
    "database_instance": _Kind(
        "servers", schema.KNOWN_INSTANCES, "host port", "hostname port cluster_name", _server
    ),
}
"""In the order of the import. Servers come last: what holds a recovery back is there when they are polled."""
