"""Reads from the process list what the clients of a server are doing. The functions raise MySQLError."""

from __future__ import annotations

from services.model.keys import InstanceKey
from services.mysql.clients.processes import (
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.connection import Connection, Login
from services.planning.setup.proxy_account import CHECK_USER

_QUERY_SECONDS = 2.0
_IDLE_SECONDS = 3
"""A connection that has been idle for this long, such as a monitoring agent's, is not waited for."""


async def count_active_clients(key: InstanceKey, login: Login) -> int:
    """Count the connections of other accounts that run a statement, or have just run one."""
    own_user = login.account_for(key).user
    return sum(
        client.user != own_user and (not client.is_idle or client.seconds < _IDLE_SECONDS)
        for client in await _read_clients(key, login)
    )


async def list_connections(key: InstanceKey, login: Login) -> dict[int, str]:
    """Return the user of each connection of another account by its id, including idle ones."""
    return {client.id: client.user for client in await _read_others(key, login)}


async def client_hosts(key: InstanceKey, login: Login) -> set[str]:
    """Return the names or addresses from which other accounts are connected."""
    return {client.origin for client in await _read_others(key, login)}


async def _read_others(key: InstanceKey, login: Login) -> list[Process]:
    ignored = login.account_for(key).user, CHECK_USER
    clients = (one for one in await _read_clients(key, login) if one.is_idle or not one.shows_killed)
    return [client for client in clients if client.user not in ignored]


async def has_waiting_client(key: InstanceKey, login: Login) -> bool:
    """Return whether a client is committing, and so may be waiting for a semi-sync replica."""
    return any(client.commit_wait for client in await _read_clients(key, login))


async def _read_clients(key: InstanceKey, login: Login) -> list[Process]:
    async with await Connection.open(key, login, timeout=_QUERY_SECONDS) as connection:
        (rows,) = await connection.query(PROCESS_LIST, timeout=_QUERY_SECONDS)
    return [process for process in parse_processes(rows) if process.is_client]
