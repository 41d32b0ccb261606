"""A connection to a simulated server, for the few queries that the product sends outside of steps."""

from __future__ import annotations

from typing import Any

from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.mysql.clients.processes import Process
from services.mysql.dialect import dialect_for
from services.mysql.protocol.reserved_connection import CONNECTION_USE
from tests.simulation.recoveries import polls
from tests.simulation.walks.site import CLIENTS, Host
from tests.simulation.walks.steps import WalkSteps

_MAX_CONNECTIONS = 151
Rows = list[dict[str, Any]]


class Session:
    """Stands in for both `Connection` and `FencedSession`. Each call fails if the server is unreachable."""

    closed = False

    def __init__(self, steps: WalkSteps, host: Host) -> None:
        self.key, self.dialect = host.key, dialect_for(polls.template(steps.servers, host).version)
        self._steps, self._site = steps, steps.servers

    def select_channel(self, _server: Instance) -> None:
        """Do nothing, because every simulated server has a single channel."""

    async def require_leader_locks(self, *, timeout: float) -> None:
        """Do nothing, because no simulated server has a thread pool."""

    def abort(self) -> None:
        self.closed = True

    async def close(self) -> None:
        self.closed = True

    async def read_replica(self, known: Instance, *, timeout: float) -> Instance:
        facts = self._site.facts(await self._steps.reach(self.key))
        return with_fields(
            known, facts | {"last_check_outcome": CheckOutcome.OK, "is_last_check_valid": True}
        )

    async def processes(self) -> list[Process]:
        await self._steps.reach(self.key)
        return []

    async def is_read_only(self) -> bool:
        return (await self._steps.reach(self.key)).read_only

    async def read_channel(self) -> dict[str, str] | None:
        return None if (await self._steps.reach(self.key)).source is None else {}

    async def fence(self, *, step: str, timeout: float = 0.0) -> None:
        (await self._steps.reach(self.key)).set_read_only()

    async def read(self, statement: str, *, timeout: float = 0.0) -> Rows:
        if statement.startswith(
            "SELECT @@global.server_id AS id, "
        ):  # as part of the login, it takes no time
            host = self._site.by_key[self.key]
            polled = with_fields(polls.template(self._site, host), self._site.facts(host))
            return [{"id": polled.server_id, "uuid": polled.server_uuid, "executed": polled.executed}]
        return (await self.read_all(statement))[0]

    async def query(self, statement: str, *, timeout: float) -> list[Rows]:
        return await self.read_all(statement)

    async def read_all(self, *statements: str) -> list[Rows]:
        host = await self._steps.reach(self.key)
        if "innodb_trx" in statements[0]:  # no simulated session holds a lock
            return [[{"user": ""}] if "USER()" in part else [] for part in statements[0].split("; ")]
        return [self._answer(host, statement) for statement in statements]

    def _answer(self, host: Host, statement: str) -> Rows:
        text = self._site.gtids.text
        if statement.endswith("AS executed"):
            return [{"executed": text(host.logged if host.is_mariadb else host.executed)}]
        if statement.endswith("clients'"):
            return [{"Value": self._site.clients_of(host)}]
        if statement.endswith("_status'"):
            is_connected = host.receiver is ThreadState.RUNNING and host.connected_to_acknowledge
            return [{"Value": "ON" if is_connected else "OFF"}]
        if statement == CONNECTION_USE:
            use = {"max_connections": _MAX_CONNECTIONS, "Threads_connected": CLIENTS}
            return [{"Variable_name": name, "Value": value} for name, value in use.items()]
        if "max_connections" in statement:
            return [{"connections": _MAX_CONNECTIONS}]
        if "Max_used_connections" in statement:
            return [{"Value": CLIENTS}]
        if statement.startswith("SELECT @@server_id"):
            return [{"id": host.number}]
        assert statement.startswith("SHOW BINLOG EVENTS"), f"the simulation cannot answer {statement}"
        number = int(statement.split(".")[1][:6])
        earlier = host.earlier_logs[number - 2 : number - 1]
        return [{"Event_type": "Previous_gtids", "Info": text(logged)} for logged in earlier]
