"""Write and read rows, including rows that stop a replica's SQL thread with a duplicate key."""

from __future__ import annotations

from typing import Any

from services.sandbox.server import MySQLServer


def channel(server: MySQLServer) -> dict[str, Any]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return row


def rows(server: MySQLServer) -> dict[int, str]:
    return {row["id"]: row["text"] for row in server.query("SELECT id, text FROM app.t")}


def write(master: MySQLServer, *numbers: int) -> None:
    master.execute(*(f"INSERT INTO app.t VALUES ({number}, 'master')" for number in numbers))


def insert_conflicting_rows(server: MySQLServer, *numbers: int) -> None:
    """Insert unlogged rows on a replica that will cause duplicate-key errors in its SQL thread."""
    inserts = (f"INSERT INTO app.t VALUES ({number}, 'replica')" for number in numbers)
    server.execute(
        "SET SESSION sql_log_bin = 0",
        "SET GLOBAL super_read_only = 0",
        *inserts,
        "SET GLOBAL super_read_only = 1",
    )
