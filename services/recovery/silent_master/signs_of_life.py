"""Read-only checks for signs that a silent master is up: replica traffic, a reply or waiting commits."""

from __future__ import annotations

import asyncio
import contextlib
from typing import NamedTuple

from services.changes.steps.client_sessions import WAITING_COMMITS
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import (
    NO_STATUS,
    channel_name,
    select_status,
)
from services.mysql.connection import Connection, Login
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError, MySQLError, StatementError
from services.mysql.protocol.admin_port import AdminPort

_TIMEOUT_SECONDS = 2.0
_RETRY_SECONDS = 1.0


class _Reading(NamedTuple):
    source: str
    is_connected: bool
    position: str
    heartbeats: object


class TrafficMonitor:
    """Monitors the traffic that a replica receives from its master. Holds a connection until `close`."""

    def __init__(self, replica: Instance, login: Login) -> None:
        self._replica = replica
        self._login = login
        self._connection: Connection | None = None
        self._last: _Reading | None = None

    async def has_advanced(self) -> bool:
        """Return whether the replica connected or received an event or heartbeat since the last call."""
        last = self._last
        try:
            now = await self._read()
        except MySQLError:
            self.close()
            await asyncio.sleep(_RETRY_SECONDS)
            return False
        if last is not None and now.source != last.source:  # it was re-pointed
            return False
        self._last = now
        return last is not None and now.is_connected and now != last

    async def _read(self) -> _Reading:
        replica, dialect = self._replica, dialect_for(self._replica.version)
        if self._connection is None:
            self._connection = await Connection.open(replica.key, self._login, timeout=_TIMEOUT_SECONDS)
        (rows,) = await self._connection.query(dialect.channels, timeout=_TIMEOUT_SECONDS)
        status = select_status(rows, replica.channel_name) or NO_STATUS
        counters = status.columns
        if dialect.received_heartbeats:
            with contextlib.suppress(StatementError):  # SELECT on performance_schema is optional
                (rows,) = await self._connection.query(dialect.received_heartbeats, timeout=_TIMEOUT_SECONDS)
                counters = next((row for row in rows if channel_name(row) == replica.channel_name), {})
        position, heartbeats = (
            f"{status.received} {status.retrieved}",
            counters.get("Replica_received_heartbeats"),
        )
        return _Reading(str(status.source), status.is_receiving, position, heartbeats)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.abort()
            self._connection = None


async def is_responding(master: InstanceKey, login: Login, *, timeout: float) -> bool:
    """Return whether the server responds to a new connection, even with an error."""
    try:
        connection = await Connection.open(master, login, timeout=timeout)
    except ConnectError as error:
        return error.outcome.has_replied
    connection.abort()
    return True


async def has_waiting_commits(port: AdminPort, login: Login) -> bool:
    """Return whether commits wait for a replica. That port admits few connections, so none is kept.

    Raises MySQLError.
    """
    async with await port.connect(login) as connection:
        (rows,) = await connection.query(WAITING_COMMITS, timeout=_TIMEOUT_SECONDS)
    return any(int(row["Value"]) for row in rows)
