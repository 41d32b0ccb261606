"""Resolves host names, and finds out whether two endpoints are one server. Every wait has a time limit."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import socket
import time
from collections.abc import AsyncIterator, Callable

import structlog

from services.host.lookups import Lookups
from services.host.timeouts import wait_for
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy, own_name
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError

__all__ = ["OwnName", "is_other_server", "is_same_server", "resolved_name", "why_not_same_server"]

_log = structlog.get_logger(__name__)

_LOOKUPS = Lookups("names", threads=16)
_COMPARED_AGAIN_SECONDS = 600.0
_UPTIME_SECONDS = 2
_IDENTITY = (
    "SELECT CONCAT_WS(' ', @@global.hostname, @@global.port, @@global.server_id, @@global.datadir, "
    "@@global.pid_file, @@global.socket) AS identity; SHOW GLOBAL STATUS LIKE 'Uptime'"
)
"""MariaDB has no uuid. Where a server runs, and since when, distinguishes it from its clones."""


async def resolved_name(host: str, method: str, *, timeout: float) -> str | None:
    """The canonical name (``cname``) or the address (``ip``: IPv4, else IPv6) of a host.

    None if there is none, or no answer within ``timeout`` seconds.
    """
    work: Callable[[str], str | None] = {"cname": _canonical, "ip": _address}[method]
    try:
        return await wait_for(_LOOKUPS.run(work, host), timeout)
    except (asyncio.TimeoutError, OSError, UnicodeError):
        return None


def _canonical(host: str) -> str | None:
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM, flags=socket.AI_CANONNAME)
    return next((name.rstrip(".") for _, _, _, name, _ in found if name), None)


def _address(host: str) -> str | None:
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    by_family = {family: str(address[0]) for family, _, _, _, address in reversed(found)}
    return by_family.get(socket.AF_INET) or by_family.get(socket.AF_INET6)


async def is_same_server(
    one: InstanceKey, other: InstanceKey, login: Login, *, timeout: float
) -> bool | None:
    """Whether both endpoints lead to one running server; None if one of them did not answer.

    The proof is a lock that is taken through one endpoint and seen through the other: clones may report the
    same values everywhere.
    """
    try:
        async with _connected(one, login, timeout) as first, _connected(other, login, timeout) as second:
            found = await asyncio.gather(_identity(first, timeout), _identity(second, timeout))
            if found[0][0] != found[1][0] or abs(found[0][1] - found[1][1]) > _UPTIME_SECONDS:
                return False
            return await _share_locks(first, second, timeout)
    except (MySQLError, ValueError, IndexError, KeyError):
        return None


async def why_not_same_server(server: InstanceKey, name: InstanceKey, login: Login, *, timeout: float) -> str:
    """Why ``name`` cannot be used for the server, or "" if it leads there."""
    if await resolved_name(name.hostname, "ip", timeout=timeout) is None:
        return f"{name.hostname} does not resolve here"
    is_same = await is_same_server(name, server, login, timeout=timeout)
    if is_same is None:
        return f"{name} or {server} is unreachable, so they could not be compared"
    return "" if is_same else f"{name} leads to another server than {server}"


async def is_other_server(endpoint: InstanceKey, server_uuid: str, login: Login, *, timeout: float) -> bool:
    """Whether a server with another uuid answers there. False if none answers, or if it has no uuid."""
    try:
        async with _connected(endpoint, login, timeout) as connection:
            ((row,),) = await connection.query("SELECT @@global.server_uuid AS uuid", timeout=timeout)
            return bool(server_uuid) and str(row["uuid"]) != server_uuid
    except (MySQLError, ValueError, KeyError):
        return False


@contextlib.asynccontextmanager
async def _connected(key: InstanceKey, login: Login, timeout: float) -> AsyncIterator[Connection]:
    connection = await Connection.open(key, login, timeout=timeout)
    try:
        yield connection
    finally:
        with contextlib.suppress(MySQLError):
            await connection.close()


async def _identity(connection: Connection, timeout: float) -> tuple[str, int]:
    identity, uptime = await connection.query(_IDENTITY, timeout=timeout)
    return str(identity[0]["identity"]), int(uptime[0]["Value"])


async def _share_locks(first: Connection, second: Connection, timeout: float) -> bool:
    name = f"orchestray:same:{secrets.token_hex(8)}"
    try:
        await first.query(f"SELECT GET_LOCK('{name}', 0) AS taken", timeout=timeout)
        ((seen,),) = await second.query(f"SELECT IS_USED_LOCK('{name}') AS holder", timeout=timeout)
    except StatementError:  # Percona XtraDB Cluster may refuse locks; its nodes differ in what they report
        return True
    return seen["holder"] is not None


class OwnName:
    """The name that a server has for itself, if this name leads to it. Connects there only if the name is
    new, or was not confirmed."""

    def __init__(self, key: InstanceKey, login: Login, policy: NamePolicy, *, timeout: float) -> None:
        self._key = key
        self._login = login
        self._policy = policy
        self._timeout = timeout
        self._candidate: InstanceKey | None = None
        self._is_own: bool | None = None
        self._compared_at = float("-inf")

    async def of(self, instance: Instance) -> InstanceKey | None:
        """``instance`` as it was just read at the key."""
        candidate = own_name(self._key, instance.reported_hostname, instance.reported_host, self._policy)
        if candidate is None:
            return None
        is_old = time.monotonic() - self._compared_at > _COMPARED_AGAIN_SECONDS
        if candidate != self._candidate or (self._is_own is not True and is_old):
            self._candidate, self._compared_at = candidate, time.monotonic()
            self._is_own = await is_same_server(self._key, candidate, self._login, timeout=self._timeout)
            if not self._is_own:
                why = "is unreachable" if self._is_own is None else "leads to another server"
                _log.warning(
                    "the server's own name cannot be used: it keeps the name under which it was found",
                    instance=str(self._key),
                    own_name=str(candidate),
                    reason=f"its own name {why}",
                )
        return candidate if self._is_own else None
