"""Stores the switches that disable automatic recoveries as settings rows, inside the caller's transaction.

Every release reads the global switch under the same row name, and treats any value as "disabled".
"""

from __future__ import annotations

import json

from sqlalchemy import Connection, delete, select

from services.model.records.registrations import RecoveriesDisabled
from services.store.rows import execute_counted, upsert
from services.store.schema import SETTINGS

__all__ = [
    "active_switches",
    "any_switch_expired",
    "delete_switch",
    "expire_switches",
    "switch_row",
    "write_switch",
]

_GLOBAL_SWITCH = "recoveries_disabled"
_WITHOUT_DETAILS = "1"
"""The value that earlier releases write. Replaying their raft logs must produce the same rows."""
_DETAILS = ("owner", "reason", "begins_at", "ends_at")
_CLUSTER_PREFIX = f"{_GLOBAL_SWITCH}:"
_SWITCHES = select(SETTINGS).where(SETTINGS.c.name.startswith(_GLOBAL_SWITCH)).order_by("name")


def write_switch(connection: Connection, off: RecoveriesDisabled) -> None:
    """Disable automatic recoveries, replacing any earlier switch for the same cluster."""
    upsert(connection, SETTINGS, [switch_row(off)])


def switch_row(off: RecoveriesDisabled) -> dict[str, str]:
    details = {name: getattr(off, name) for name in _DETAILS if getattr(off, name)}
    return {"name": _row_name(off.cluster_id), "value": json.dumps(details) if details else _WITHOUT_DETAILS}


def delete_switch(connection: Connection, cluster_id: str) -> bool:
    """Enable automatic recoveries. Returns True if they were disabled."""
    return execute_counted(connection, delete(SETTINGS).where(SETTINGS.c.name == _row_name(cluster_id))) > 0


def active_switches(connection: Connection, now: str) -> tuple[RecoveriesDisabled, ...]:
    """Return the switches in effect at ``now``, with the global switch first."""
    return tuple(off for off in _read_switches(connection) if not off.ends_at or off.ends_at > now)


def any_switch_expired(connection: Connection, now: str) -> bool:
    return any(switch.ends_at and switch.ends_at <= now for switch in _read_switches(connection))


def expire_switches(connection: Connection, now: str) -> tuple[RecoveriesDisabled, ...]:
    expired = tuple(off for off in _read_switches(connection) if off.ends_at and off.ends_at <= now)
    for switch in expired:
        delete_switch(connection, switch.cluster_id)
    return expired


def _row_name(cluster_id: str) -> str:
    return f"{_CLUSTER_PREFIX}{cluster_id}" if cluster_id else _GLOBAL_SWITCH


def _read_switches(connection: Connection) -> list[RecoveriesDisabled]:
    return [_parse_switch(row.name, row.value) for row in connection.execute(_SWITCHES)]


def _parse_switch(name: str, value: str) -> RecoveriesDisabled:
    values = json.loads(value) if value.startswith("{") else {}
    known = {field: str(values[field]) for field in _DETAILS if field in values}
    return RecoveriesDisabled(cluster_id=name.removeprefix(_GLOBAL_SWITCH).removeprefix(":"), **known)
