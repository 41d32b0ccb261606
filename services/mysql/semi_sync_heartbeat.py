"""The heartbeat of a server with the semi-sync source plugin.

A failover relies on the master's last known settings and client count, so a change must be noticed within
one heartbeat instead of one poll interval.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.mysql.connection import Row
from services.topology.instance import Instance
from services.topology.merging import has_lossless_settings
from services.topology.semi_sync_names import NEW_NAMES, OLD_NAMES, SemiSyncNames

__all__ = ["heartbeat_query", "shows_change"]


def heartbeat_query(known: Instance) -> str:
    sql = "SELECT " + ", ".join(f"@@global.{name} AS {name}" for name in _settings(known))
    if has_lossless_settings(known):  # SHOW STATUS costs the server more, and only rule 3 needs it
        sql += f"; SHOW GLOBAL STATUS LIKE '{_names(known).source_clients}'"
    return sql


def shows_change(known: Instance, results: Sequence[Sequence[Row]]) -> bool:
    (settings,), *status = results
    clients = [int(row["Value"]) for rows in status for row in rows]
    return settings != _settings(known) or any(count != known.semi_sync_master_clients for count in clients)


def _settings(known: Instance) -> dict[str, str]:
    names = _names(known)
    settings = {
        names.source_enabled: str(int(known.semi_sync_master_enabled)),
        names.wait_point: known.semi_sync_master_wait_point,
        names.timeout: str(known.semi_sync_master_timeout_ms),
        names.wait_no_replica: str(int(known.semi_sync_master_wait_no_replica)),
    }
    if not known.is_mariadb:
        settings[names.wait_count] = str(known.semi_sync_master_wait_count)
    return settings


def _names(known: Instance) -> SemiSyncNames:
    return NEW_NAMES if known.semi_sync_master_new_names else OLD_NAMES
