"""Keeps idle connections to replicas, so that a failover saves the five round trips of a login.

They are also the way into a server that has become full, or has blocked this host. They hold no locks and
run no statements until a leader's session takes them over.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection
from functools import partial

from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError
from services.mysql.protocol.reserved_connection import is_reserved

_MAX_CONCURRENT_LOGINS = 16
_LOGIN_SECONDS = 2.0
_LIFETIME_SECONDS = 60.0
"""The lifetime is short because firewalls drop idle connections, and privileges are fixed at login."""


class StandbyConnections:
    """A pool with one idle connection per server. It is bound to one event loop."""

    def __init__(self) -> None:
        self._idle: dict[InstanceKey, Connection] = {}
        self._login: Login | None = None
        self._wanted: frozenset[InstanceKey] = frozenset()
        self._is_opening = False

    async def keep(
        self, keys: Collection[InstanceKey], login: Login, failing: Collection[InstanceKey] = ()
    ) -> None:
        """Keep connections to these servers. Call regularly to replace expired and lost ones.

        A connection to a server in ``failing`` is kept too, but it is not replaced.
        """
        if login != self._login:
            self.close()
        self._login, self._wanted = login, frozenset({*keys, *failing})
        for key in self._idle.keys() - self._wanted:
            self._idle.pop(key).abort()
        if self._is_opening:
            return
        self._is_opening, slots = True, asyncio.Semaphore(_MAX_CONCURRENT_LOGINS)
        due = [k for k in keys if k not in self._idle or self._idle[k].is_older(_LIFETIME_SECONDS)]
        try:
            await asyncio.gather(*(self._renew(key, login, slots) for key in due))
        finally:
            self._is_opening = False

    def is_wanted(self, key: InstanceKey) -> bool:
        return key in self._wanted

    def take(self, key: InstanceKey, login: Login) -> Connection | None:
        """Hand the server's idle connection over to the caller. It may have been dropped unnoticed."""
        return self._idle.pop(key, None) if login == self._login else None

    def close(self) -> None:
        self._wanted = frozenset()
        while self._idle:
            self._idle.popitem()[1].abort()

    async def put_back(self, connection: Connection, *, is_new: bool) -> None:
        """Keep a connection in place of any other to its server. Raises LostError."""
        key = connection.key
        unused: Connection | None = connection
        try:
            is_last_place = (
                is_new and key not in self._idle and await is_reserved(connection, timeout=_LOGIN_SECONDS)
            )
            if key in self._wanted and not is_last_place:
                unused, self._idle[key] = self._idle.get(key), connection
                connection.watch(partial(self._on_connection_lost, connection))
        finally:
            if unused is not None:
                await unused.close()

    async def _renew(self, key: InstanceKey, login: Login, slots: asyncio.Semaphore) -> None:
        async with slots:
            with contextlib.suppress(MySQLError):  # the server's probe reports the error
                connection = await Connection.open(key, login, timeout=_LOGIN_SECONDS)
                await (self.put_back(connection, is_new=True) if login == self._login else connection.close())

    def _on_connection_lost(self, connection: Connection) -> None:
        if self._idle.get(connection.key) is connection:
            self._idle.pop(connection.key).abort()
