"""Interprets the rows of SHOW PROCESSLIST."""

from __future__ import annotations

from services.mysql.connection import Row

__all__ = ["is_server_thread"]


def is_server_thread(row: Row) -> bool:
    """Return whether no client is behind the thread. An applier may run as its PRIVILEGE_CHECKS_USER."""
    return row["User"] == "system user" or not row["Host"]
