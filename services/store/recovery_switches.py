"""Where automatic recoveries are switched off, as rows of the settings. Used inside a transaction.

The row for all clusters has the name that every version reads: any value there means that they are off.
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

_ALL = "recoveries_disabled"
_WITHOUT_DETAILS = "1"
"""As earlier versions write it: their raft logs give the same rows here."""
_DETAILS = ("owner", "reason", "begins_at", "ends_at")
_OF_CLUSTER = f"{_ALL}:"
_SWITCHES = select(SETTINGS).where(SETTINGS.c.name.startswith(_ALL)).order_by("name")


def switch_off_in(connection: Connection, off: RecoveriesOff) -> None:
    """In place of an earlier one of the same cluster."""
    upsert(connection, SETTINGS, [switch_row(off)])


def switch_row(off: RecoveriesOff) -> dict[str, str]:
    details = {name: getattr(off, name) for name in _DETAILS if getattr(off, name)}
    return {"name": _name(off.cluster_id), "value": json.dumps(details) if details else _WITHOUT_DETAILS}


def switch_on_in(connection: Connection, cluster_id: str) -> bool:
    """True if they were off."""
    return affected(connection, delete(SETTINGS).where(SETTINGS.c.name == _name(cluster_id))) > 0


def switched_off_in(connection: Connection, now: str) -> tuple[RecoveriesOff, ...]:
    """Those that last at ``now``, that of all clusters first."""
    return tuple(one for one in _all_in(connection) if not one.ends_at or one.ends_at > now)


def is_switch_over(connection: Connection, now: str) -> bool:
    return any(one.ends_at and one.ends_at <= now for one in _all_in(connection))


def expire_switches_in(connection: Connection, now: str) -> tuple[RecoveriesOff, ...]:
    """Remove those that are over; returns them."""
    over = tuple(one for one in _all_in(connection) if one.ends_at and one.ends_at <= now)
    for one in over:
        switch_on_in(connection, one.cluster_id)
    return over


def _name(cluster_id: str) -> str:
    return f"{_OF_CLUSTER}{cluster_id}" if cluster_id else _ALL


def _all_in(connection: Connection) -> list[RecoveriesOff]:
    return [_read(row.name, row.value) for row in connection.execute(_SWITCHES)]


def _read(name: str, value: str) -> RecoveriesOff:
    values = json.loads(value) if value.startswith("{") else {}
    known = {field: str(values[field]) for field in _DETAILS if field in values}
    return RecoveriesOff(cluster_id=name.removeprefix(_ALL).removeprefix(":"), **known)
