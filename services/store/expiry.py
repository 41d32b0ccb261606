"""Deletes expired registrations and writes an audit entry for each, inside the caller's transaction."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Table, bindparam, delete, exists, or_, select

from services.model.keys import NO_KEY
from services.model.records.recoveries import AuditEntry
from services.store.audit import write_audit_entries
from services.store.recovery_switches import expired_switches, switch_deletion
from services.store.rows import key_of
from services.store.schema import DOWNTIMES, HOSTNAME_UNRESOLVES, MAINTENANCES, POOL_MEMBERS, PROMOTION_RULES

__all__ = ["delete_expired", "is_any_over"]


@dataclass(frozen=True, slots=True)
class _ExpiryRule:
    """The expiry rule of a table. ``message`` builds the audit text; duplicates per server are merged."""

    table: Table
    end: str
    audit_type: str
    message: Callable[[Any], str]
    of_server: bool = True


_EXPIRY_RULES = (
    _ExpiryRule(PROMOTION_RULES, "expires_at", "expire-candidate", lambda row: str(row.promotion_rule)),
    _ExpiryRule(
        DOWNTIMES, "ends_at", "expire-downtime", lambda row: f"owner: {row.owner}, reason: {row.reason}"
    ),
    _ExpiryRule(
        MAINTENANCES,
        "ends_at",
        "expire-maintenance",
        lambda row: f"maintenance {row.id}, owner: {row.owner}, reason: {row.reason}",
    ),
    _ExpiryRule(
        HOSTNAME_UNRESOLVES,
        "expires_at",
        "expire-hostname-unresolve",
        lambda row: f"{row.host} is not known as {row.unresolved_host} any more",
        of_server=False,
    ),
    _ExpiryRule(POOL_MEMBERS, "expires_at", "expire-pool", lambda row: f"pool {row.pool}", of_server=False),
)

_EXPIRED = select(1).where(
    or_(*(exists().where(rule.table.c[rule.end] <= bindparam("now")) for rule in _EXPIRY_RULES))
)


def is_any_over(connection: Connection, now: str) -> bool:
    has_expired_row = connection.execute(_EXPIRED, {"now": now}).scalar() is not None
    return has_expired_row or bool(expired_switches(connection, now))


def delete_expired(connection: Connection, now: str) -> int:
    """Delete the registrations that have expired by ``now``. Returns the number of audit entries written."""
    entries: Counter[AuditEntry] = Counter()
    for rule in _EXPIRY_RULES:
        is_expired = rule.table.c[rule.end] <= now
        for row in connection.execute(select(rule.table).where(is_expired).order_by(*rule.table.primary_key)):
            key = key_of(row) if rule.of_server else NO_KEY
            entries[AuditEntry(at=now, type=rule.audit_type, instance=key, message=rule.message(row))] += 1
        connection.execute(delete(rule.table).where(is_expired))
    for off in expired_switches(connection, now):
        connection.execute(switch_deletion(off.cluster_id))
        message = f"automatic recoveries are switched on again; they were off{off.details}"
        entries[AuditEntry(at=now, type="enable-recoveries", message=message)] += 1
    write_audit_entries(connection, list(entries))
    return len(entries)
