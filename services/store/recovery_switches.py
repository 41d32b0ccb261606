"""Stores the switches that disable automatic recoveries as settings rows, inside the caller's transaction.

Every release reads the global switch under the same row name, and treats any value as "disabled".
"""

from __future__ import annotations

import json

from sqlalchemy import Connection, delete, select

from services.model.records.registrations import RecoveriesOff
from services.store.rows import affected, upsert
from services.store.schema import SETTINGS

__all__ = [
    "expire_switches_in",
    "is_switch_over",
    "switch_off_in",
    "switch_on_in",
    "switch_row",
    "switched_off_in",
]

_GLOBAL_SWITCH = "recoveries_disabled"
_WITHOUT_DETAILS = "1"
"""The value that earlier releases write. Replaying their raft logs must produce the same rows."""
_DETAILS = ("owner", "reason", "begins_at", "ends_at")
_CLUSTER_PREFIX = f"{_GLOBAL_SWITCH}:"
_SWITCHES = select(SETTINGS).where(SETTINGS.c.name.startswith(_GLOBAL_SWITCH)).order_by("name")


def switch_off_in(connection: Connection, off: RecoveriesOff) -> None:
    """Disable automatic recoveries, replacing any earlier switch for the same cluster."""
    upsert(connection, SETTINGS, [switch_row(off)])


def switch_row(off: RecoveriesOff) -> dict[str, str]:
    details = {name: getattr(off, name) for name in _DETAILS if getattr(off, name)}
    return {"name": _row_name(off.cluster_id), "value": json.dumps(details) if details else _WITHOUT_DETAILS}


def switch_on_in(connection: Connection, cluster_id: str) -> bool:
    """Enable automatic recoveries. Returns True if they were disabled."""
    return affected(connection, delete(SETTINGS).where(SETTINGS.c.name == _row_name(cluster_id))) > 0


def switched_off_in(connection: Connection, now: str) -> tuple[RecoveriesOff, ...]:
    """Return the switches in effect at ``now``, with the global switch first."""
    return tuple(off for off in _read_switches(connection) if not off.ends_at or off.ends_at > now)


def is_switch_over(connection: Connection, now: str) -> bool:
    return any(switch.ends_at and switch.ends_at <= now for switch in _read_switches(connection))


def expire_switches_in(connection: Connection, now: str) -> tuple[RecoveriesOff, ...]:
    expired = tuple(off for off in _read_switches(connection) if off.ends_at and off.ends_at <= now)
    for switch in expired:
        switch_on_in(connection, switch.cluster_id)
    return expired


def _row_name(cluster_id: str) -> str:
    return f"{_CLUSTER_PREFIX}{cluster_id}" if cluster_id else _GLOBAL_SWITCH


def _read_switches(connection: Connection) -> list[RecoveriesOff]:
    return [_parse_switch(row.name, row.value) for row in connection.execute(_SWITCHES)]


def _parse_switch(name: str, value: str) -> RecoveriesOff:
    values = json.loads(value) if value.startswith("{") else {}
    known = {field: str(values[field]) for field in _DETAILS if field in values}
    return RecoveriesOff(cluster_id=name.removeprefix(_GLOBAL_SWITCH).removeprefix(":"), **known)
