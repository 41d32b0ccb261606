"""Removes registrations whose time is over, with an audit entry for each. Used inside a transaction."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Table, bindparam, delete, exists, or_, select

from services.model.keys import NO_KEY
from services.model.records.recoveries import AuditEntry
from services.store.audit import note_in
from services.store.recovery_switches import expire_switches_in, is_switch_over
from services.store.rows import key_of
from services.store.schema import (
    DOWNTIMES,
    HOSTNAME_UNRESOLVES,
    MAINTENANCES,
    POOL_MEMBERS,
    PROMOTION_RULES,
)

__all__ = ["expire_in", "is_any_over"]


@dataclass(frozen=True, slots=True)
class _Lasting:
    """``message`` describes a row in the audit; equal messages about one server make one entry."""

    table: Table
    end: str
    audit_type: str
    message: Callable[[Any], str]
    of_server: bool = True


_LASTING = (
    _Lasting(PROMOTION_RULES, "expires_at", "expire-candidate", lambda row: str(row.promotion_rule)),
    _Lasting(
        DOWNTIMES, "ends_at", "expire-downtime", lambda row: f"owner: {row.owner}, reason: {row.reason}"
    ),
    _Lasting(
        MAINTENANCES,
        "ends_at",
        "expire-maintenance",
        lambda row: f"maintenance {row.id}, owner: {row.owner}, reason: {row.reason}",
    ),
    _Lasting(
        HOSTNAME_UNRESOLVES,
        "expires_at",
        "expire-hostname-unresolve",
        lambda row: f"{row.host} is not known as {row.unresolved_host} any more",
        of_server=False,
    ),
    _Lasting(POOL_MEMBERS, "expires_at", "expire-pool", lambda row: f"pool {row.pool}", of_server=False),
)

_IS_OVER = select(1).where(
    or_(*(exists().where(one.table.c[one.end] <= bindparam("now")) for one in _LASTING))
)


def is_any_over(connection: Connection, now: str) -> bool:
    return connection.execute(_IS_OVER, {"now": now}).scalar() is not None or is_switch_over(connection, now)


def expire_in(connection: Connection, now: str) -> int:
    """Remove what is over at ``now``; returns how many entries the audit got."""
    entries: Counter[AuditEntry] = Counter()
    for one in _LASTING:
        past = one.table.c[one.end] <= now
        for row in connection.execute(select(one.table).where(past).order_by(*one.table.primary_key)):
            key = key_of(row) if one.of_server else NO_KEY
            entries[AuditEntry(at=now, type=one.audit_type, instance=key, message=one.message(row))] += 1
        connection.execute(delete(one.table).where(past))
    for off in expire_switches_in(connection, now):
        message = f"automatic recoveries are switched on again; they were off{off.details}"
        entries[AuditEntry(at=now, type="enable-recoveries", message=message)] += 1
    note_in(connection, list(entries))
    return len(entries)
