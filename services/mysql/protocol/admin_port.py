"""Connects to a server at its admin port (MariaDB: extra port), which a full thread pool does not block."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace

from services.host.tasks import TaskSet
from services.model.addresses import is_loopback
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.server_runs import is_same_run
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, LostError, StatementError

_LOGIN_SECONDS = 2.0
_IDENTITY = (
    "SELECT @@global.hostname AS host, @@global.server_id AS id, UNIX_TIMESTAMP() AS now "
    "/*!50700 , @@global.server_uuid AS uuid */; SHOW GLOBAL STATUS LIKE 'Uptime'"
)
_attempts = TaskSet()


@dataclass(frozen=True, slots=True)
class AdminPort:
    server: Instance
    endpoint: InstanceKey

    @classmethod
    def of(cls, server: Instance) -> AdminPort | None:
        """Return None if the server has no such port, or has it only on the loopback of another host."""
        polled_at = server.polled_address.hostname
        if not server.admin_port or (is_loopback(server.admin_address) and not is_loopback(polled_at)):
            return None
        return cls(server, InstanceKey(server.admin_address or polled_at, server.admin_port))

    async def connect(self, login: Login, greeted: Callable[[], None] = lambda: None) -> Connection:
        """Log in, and verify that the port belongs to the server. Raises ConnectError."""
        key = self.server.key
        first, *others = login.attempts_for(key)  # host filters and certificates name the ordinary address
        second_password = others[0].password if others else ""
        login = replace(first, second_password=second_password, certificate_name=key.hostname)
        connection = await Connection.open(self.endpoint, login, timeout=_LOGIN_SECONDS, greeted=greeted)
        try:
            await self._verify_identity(connection)
        except BaseException:
            connection.abort()
            raise
        connection.key = key
        return connection

    async def _verify_identity(self, connection: Connection) -> None:
        """Behind a port mapping, the announced port may lead to another server."""
        try:
            (row,), (uptime,) = await connection.query(_IDENTITY, timeout=_LOGIN_SECONDS)
        except (LostError, StatementError) as error:
            raise ConnectError(self.endpoint, CheckOutcome.FAILED, error.text) from None
        server = self.server
        if server.server_uuid:
            is_same = row.get("uuid") == server.server_uuid
        else:
            is_same = is_same_run(int(row["now"]) - int(uptime["Value"]), server.started_at)
        if not is_same or (row["host"], row["id"]) != (server.reported_hostname, server.server_id):
            raise ConnectError(self.endpoint, CheckOutcome.REFUSED, "another server responds there")

    async def connect_to_either(
        self, login: Login, *, timeout: float, prefers_ordinary: bool
    ) -> tuple[Connection, bool]:
        """Try both ports at once. Return a connection, and whether it uses the admin port.

        Raises the ConnectError of the ordinary port. A silent admin port does not delay that.
        """
        greeted = asyncio.Event()
        ordinary = _attempts.start(Connection.open(self.server.key, login, timeout=timeout))
        used = admin = _attempts.start(self.connect(login, greeted.set))
        try:
            await asyncio.wait(
                {ordinary} if prefers_ordinary else {ordinary, admin}, return_when=asyncio.FIRST_COMPLETED
            )
            if ordinary.done() or admin.exception() is not None:
                used = await self._choose(ordinary, admin, greeted)
        except BaseException:
            _discard(ordinary, admin)
            raise
        _discard(ordinary if used is admin else admin)
        return used.result(), used is admin

    async def _choose(
        self, ordinary: asyncio.Task[Connection], admin: asyncio.Task[Connection], greeted: asyncio.Event
    ) -> asyncio.Task[Connection]:
        try:
            await ordinary
        except ConnectError as error:
            if not (error.outcome.is_timeout and greeted.is_set()):
                raise
            try:
                await admin
            except ConnectError as refusal:
                text = f"{error.text}; at its admin port {self.endpoint}: {refusal.text}"
                raise ConnectError(self.server.key, error.outcome, text) from None
            return admin
        return ordinary


def _discard(*attempts: asyncio.Task[Connection]) -> None:
    """Let the logins finish first, because aborted handshakes count towards ``max_connect_errors``."""

    def close(attempt: asyncio.Task[Connection]) -> None:
        if not attempt.cancelled() and attempt.exception() is None:
            attempt.result().abort()

    for attempt in attempts:
        attempt.add_done_callback(close)
