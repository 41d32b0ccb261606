"""Recognizes the one connection beyond ``max_connections`` that a server reserves for administrators.

It is the only way into a full server, for the leader and for a DBA. Monitoring must therefore not keep it.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.mysql.connection import Connection, Row
from services.mysql.errors import StatementError
from services.mysql.protocol.column_values import named_values

CONNECTION_USE = "SHOW GLOBAL STATUS LIKE 'Threads_connected'; SHOW GLOBAL VARIABLES LIKE 'max_connections'"
_READINGS = 3
"""A client that is being refused counts as connected for a moment."""


def count_free_connections(results: Sequence[Sequence[Row]]) -> int:
    """Return the connections that are left, given the results of `CONNECTION_USE`. It can be negative."""
    values = named_values([row for rows in results for row in rows])
    return int(values.get("max_connections", 0)) - int(values.get("threads_connected", 0))


async def is_reserved(connection: Connection, *, timeout: float) -> bool:
    """Return whether a new connection has taken the reserved place. Raises LostError."""
    try:
        for _ in range(_READINGS):
            if count_free_connections(await connection.query(CONNECTION_USE, timeout=timeout)) >= 0:
                return False
    except StatementError:  # a proxy may not support these statements
        return False
    return True
