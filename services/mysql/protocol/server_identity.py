"""Resolves host names and checks whether two endpoints reach the same server. All waits have a timeout."""

from __future__ import annotations

import asyncio
import secrets
import socket
import time
from collections.abc import Callable

import structlog

from services.host.lookups import Lookups, addresses_of
from services.host.timeouts import wait_for
from services.model.addresses import is_loopback
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy, self_reported_key
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError

_log = structlog.get_logger(__name__)

_LOOKUPS = Lookups("names", threads=16)
_RECHECK_SECONDS = 600.0
_UPTIME_SECONDS = 2
_LOCAL_HOST = ("127.0.0.1", "::1", "localhost")
_IDENTITY = (
    "SELECT CONCAT_WS(' ', @@global.hostname, @@global.port, @@global.server_id, @@global.datadir, "
    "@@global.pid_file, @@global.socket) AS identity; SHOW GLOBAL STATUS LIKE 'Uptime'"
)
"""MariaDB has no server UUID, so a server is distinguished from its clones by its location and uptime."""


async def resolved_name(host: str, method: str, *, timeout: float) -> str | None:
    """Resolve a host to its canonical name (method ``cname``) or its address (``ip``, preferring IPv4).

    Returns None if the lookup fails or takes longer than ``timeout`` seconds.
    """
    work: Callable[[str], str | None] = {"cname": _resolve_canonical_name, "ip": _resolve_address}[method]
    try:
        return await wait_for(_LOOKUPS.run(work, host), timeout)
    except TimeoutError, OSError, UnicodeError:
        return None


def _resolve_canonical_name(host: str) -> str | None:
    records = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM, flags=socket.AI_CANONNAME)
    return next((name.rstrip(".") for _, _, _, name, _ in records if name), None)


def _resolve_address(host: str) -> str | None:
    return min(addresses_of(host), key=lambda address: ":" in address, default=None)


async def is_same_server(
    key: InstanceKey, other: InstanceKey, login: Login, *, timeout: float
) -> bool | None:
    """Return whether two endpoints reach the same running server, or None if either is unreachable.

    Clones can report identical values, so the proof is a lock acquired through one endpoint and visible
    through the other.
    """
    try:
        async with (
            await Connection.open(key, login, timeout=timeout) as first,
            await Connection.open(other, login, timeout=timeout) as second,
        ):
            ids = await asyncio.gather(_read_identity(first, timeout), _read_identity(second, timeout))
            if ids[0][0] != ids[1][0] or abs(ids[0][1] - ids[1][1]) > _UPTIME_SECONDS:
                return False
            return await _see_same_lock(first, second, timeout)
    except MySQLError, ValueError, IndexError, KeyError:
        return None


async def why_not_same_server(server: InstanceKey, name: InstanceKey, login: Login, *, timeout: float) -> str:
    """Return the reason why ``name`` cannot be used for the server, or "" if it reaches that server."""
    if await resolved_name(name.hostname, "ip", timeout=timeout) is None:
        return f"{name.hostname} does not resolve on this node"
    is_same = await is_same_server(name, server, login, timeout=timeout)
    if is_same is None:
        return f"{name} or {server} is unreachable, so they could not be compared"
    return "" if is_same else f"{name} and {server} are different servers"


async def is_other_server(endpoint: InstanceKey, server_uuid: str, login: Login, *, timeout: float) -> bool:
    """Return whether the endpoint reports a different UUID. Returns False if it is down or has no UUID."""
    try:
        async with await Connection.open(endpoint, login, timeout=timeout) as connection:
            ((row,),) = await connection.query("SELECT @@global.server_uuid AS uuid", timeout=timeout)
            return bool(server_uuid) and str(row["uuid"]) != server_uuid
    except MySQLError, ValueError, KeyError:
        return False


async def _read_identity(connection: Connection, timeout: float) -> tuple[str, int]:
    identity, uptime = await connection.query(_IDENTITY, timeout=timeout)
    return str(identity[0]["identity"]), int(uptime[0]["Value"])


async def _see_same_lock(first: Connection, second: Connection, timeout: float) -> bool:
    name = f"orchestray:same:{secrets.token_hex(8)}"
    try:
        await first.query(f"SELECT GET_LOCK('{name}', 0) AS taken", timeout=timeout)
        ((seen,),) = await second.query(f"SELECT IS_USED_LOCK('{name}') AS holder", timeout=timeout)
    except StatementError:  # Percona XtraDB Cluster may reject locks, but its nodes report distinct values
        return True
    return seen["holder"] is not None


class ReportedNameVerifier:
    """Verifies that a server's self-reported name reaches it. Only new or unconfirmed names are checked."""

    def __init__(self, key: InstanceKey, login: Login, policy: NamePolicy, *, timeout: float) -> None:
        self._key = key
        self._login = login
        self._policy = policy
        self._timeout = timeout
        self._candidate: InstanceKey | None = None
        self._is_own: bool | None = None
        self._compared_at = float("-inf")
        self._resolved = "", ""

    async def _loopback_address_of(self, hostname: str) -> str:
        """Resolve the host name of a server that has a loopback address of its own, such as 127.0.0.12."""
        host = self._key.hostname
        if hostname != self._resolved[0] and is_loopback(host) and host not in _LOCAL_HOST:
            self._resolved = hostname, await resolved_name(hostname, "ip", timeout=self._timeout) or ""
        return self._resolved[1]

    async def of(self, instance: Instance) -> InstanceKey | None:
        """Return the self-reported address of a freshly polled instance if it is verified, or else None."""
        hostname = instance.reported_hostname
        address = await self._loopback_address_of(hostname)
        candidate = self_reported_key(
            self._key, hostname, instance.reported_host, self._policy, hostname_address=address
        )
        if candidate is None:
            return None
        is_old = time.monotonic() - self._compared_at > _RECHECK_SECONDS
        if candidate != self._candidate or (self._is_own is not True and is_old):
            self._candidate, self._compared_at = candidate, time.monotonic()
            self._is_own = await is_same_server(self._key, candidate, self._login, timeout=self._timeout)
            if not self._is_own:
                why = "is unreachable" if self._is_own is None else "points to a different server"
                _log.warning(
                    "cannot use the server's self-reported name; keeping the name it was discovered under",
                    instance=str(self._key),
                    own_name=str(candidate),
                    reason=f"the self-reported name {why}",
                )
        return candidate if self._is_own else None
