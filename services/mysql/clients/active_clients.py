"""Reads from the process list what the clients of a server are doing. The functions raise MySQLError."""

from __future__ import annotations

from services.model.commit_wait import WAITING_STATES
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, Row
from services.planning.setup.proxy_account import CHECK_USER

_QUERY_SECONDS = 2.0
_IDLE_SECONDS = 3
"""A connection that has been idle for this long, such as a monitoring agent's, is not waited for."""
_NOT_CLIENTS = ("system user", "event_scheduler", "unauthenticated user")


def is_idle(row: Row) -> bool:
    """After KILL QUERY, MariaDB shows an idle connection as killed until its next statement."""
    return row["Command"] == "Sleep" or (row["Command"] == "Killed" and not row["State"])


async def count_active_clients(key: InstanceKey, login: Login) -> int:
    """Count the connections of other accounts that run a statement, or have just run one."""
    own_user = login.account_for(key).user
    return sum(
        row["User"] != own_user and (not is_idle(row) or int(row["Time"] or 0) < _IDLE_SECONDS)
        for row in await _read_clients(key, login)
    )


async def list_connections(key: InstanceKey, login: Login) -> dict[int, str]:
    """Return the user of each connection of another account by its id, including idle ones."""
    ignored = login.account_for(key).user, CHECK_USER
    rows = (row for row in await _read_clients(key, login) if row["Command"] != "Killed" or is_idle(row))
    return {int(row["Id"]): str(row["User"]) for row in rows if row["User"] not in ignored}


async def has_waiting_client(key: InstanceKey, login: Login) -> bool:
    """Return whether a client is committing, and so may be waiting for a semi-sync replica."""
    return any(str(row["State"]).lower() in WAITING_STATES for row in await _read_clients(key, login))


async def _read_clients(key: InstanceKey, login: Login) -> list[Row]:
    async with await Connection.open(key, login, timeout=_QUERY_SECONDS) as connection:
        (rows,) = await connection.query("SHOW PROCESSLIST", timeout=_QUERY_SECONDS)
    clients = (row for row in rows if row["User"] not in _NOT_CLIENTS)
    return [row for row in clients if not str(row["Command"]).startswith("Binlog Dump")]
