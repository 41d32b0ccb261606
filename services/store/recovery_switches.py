"""Stores the switches that disable automatic recoveries as settings rows, inside the caller's transaction."""

from __future__ import annotations

import json

from sqlalchemy import Connection, Delete, delete, select

from services.model.records.registrations import RecoveriesDisabled
from services.store.schema import SETTINGS

_GLOBAL_SWITCH = "recoveries_disabled"
_WITHOUT_DETAILS = "1"
_DETAILS = ("owner", "reason", "begins_at", "ends_at")
_CLUSTER_PREFIX = f"{_GLOBAL_SWITCH}:"
_SWITCHES = select(SETTINGS).where(SETTINGS.c.name.startswith(_GLOBAL_SWITCH)).order_by("name")


def switch_row(off: RecoveriesDisabled) -> dict[str, str]:
    details = {name: getattr(off, name) for name in _DETAILS if getattr(off, name)}
    return {"name": _row_name(off.cluster_id), "value": json.dumps(details) if details else _WITHOUT_DETAILS}


def switch_deletion(cluster_id: str) -> Delete:
    """Return the statement that enables automatic recoveries, by deleting their switch."""
    return delete(SETTINGS).where(SETTINGS.c.name == _row_name(cluster_id))


def active_switches(connection: Connection, now: str) -> tuple[RecoveriesDisabled, ...]:
    """Return the switches in effect at ``now``, with the global switch first."""
    return tuple(off for off in _read_switches(connection) if not off.ends_at or off.ends_at > now)


def expired_switches(connection: Connection, now: str) -> tuple[RecoveriesDisabled, ...]:
    return tuple(off for off in _read_switches(connection) if off.ends_at and off.ends_at <= now)


def _row_name(cluster_id: str) -> str:
    return f"{_CLUSTER_PREFIX}{cluster_id}" if cluster_id else _GLOBAL_SWITCH


def _read_switches(connection: Connection) -> list[RecoveriesDisabled]:
    return [_parse_switch(row.name, row.value) for row in connection.execute(_SWITCHES)]


def _parse_switch(name: str, value: str) -> RecoveriesDisabled:
    values = json.loads(value) if value.startswith("{") else {}
    known = {field: str(values[field]) for field in _DETAILS if field in values}
    return RecoveriesDisabled(cluster_id=name.removeprefix(_GLOBAL_SWITCH).removeprefix(":"), **known)
