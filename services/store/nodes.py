"""Tracks the nodes that share the store, and holds the secret that they use to forward requests.

Each running node increments the counter in its own row. Rows have no timestamps: a node is alive if its
counter advances, as timed by the reader's clock (see ``services.leadership.election.node_heartbeat``).
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache

from sqlalchemy import Connection, delete, select
from sqlalchemy.dialects.mysql import insert as mysql_insert
from sqlalchemy.dialects.sqlite import insert as sqlite_insert
from sqlalchemy.sql.dml import Insert

from services.store.database import StorePart
from services.store.rows import upsert
from services.store.schema import NODES, SHARED_SECRETS

_SECRET = select(SHARED_SECRETS.c.secret).where(SHARED_SECRETS.c.name == "forwarding")
_ALL = select(NODES).order_by(NODES.c.node_id)
_LIMIT_SECONDS = 2.0
"""The timeout for node queries. A later result would be too stale to use."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRow:
    """A node's row. ``counter`` is the value at the time of the read; each heartbeat increments it."""

    node_id: str
    host: str
    token: str
    uri: str
    """The address at which other nodes reach this node's HTTP API."""
    version: str
    backend: str
    counter: int = 0


class NodeStore(StorePart):
    """Stores node heartbeats and the forwarding secret. Every method has a timeout and raises StoreError."""

    async def report(self, me: NodeRow) -> tuple[NodeRow, ...]:
        """Write this node's heartbeat, and return the rows of all nodes, sorted by node id."""

        def work(connection: Connection) -> tuple[NodeRow, ...]:
            connection.execute(_heartbeat(me, connection.dialect.name))
            return tuple(NodeRow(**row) for row in connection.execute(_ALL).mappings())

        return await self._database.write_own(work, limit_seconds=_LIMIT_SECONDS)

    async def forget(self, node_ids: Iterable[str]) -> None:
        """Delete the rows of dead nodes. A node that is still alive reappears with its next heartbeat."""
        statement = delete(NODES).where(NODES.c.node_id.in_(sorted(node_ids)))
        await self._database.write_own(lambda connection: connection.execute(statement))

    async def secret(self) -> str:
        """Return the secret for requests forwarded between nodes, or "" if it does not exist yet."""
        return await self._database.read(
            lambda connection: connection.execute(_SECRET).scalar() or "", limit_seconds=_LIMIT_SECONDS
        )

    async def make_secret(self) -> None:
        """Create the forwarding secret unless it exists. The first node of a deployment does this."""
        new = secrets.token_hex(32)

        def work(connection: Connection) -> None:
            if not connection.execute(_SECRET).scalar():
                upsert(connection, SHARED_SECRETS, [{"name": "forwarding", "secret": new}])

        if not await self.secret():
            await self._database.write(work)


@lru_cache(maxsize=1)
def _heartbeat(me: NodeRow, dialect: str) -> Insert:
    columns = {
        "host": me.host,
        "token": me.token,
        "uri": me.uri,
        "version": me.version,
        "backend": me.backend,
    }
    values = {"node_id": me.node_id, "counter": 1, **columns}
    changed = {"counter": NODES.c.counter + 1, **columns}
    if dialect == "sqlite":
        return (
            sqlite_insert(NODES)
            .values(values)
            .on_conflict_do_update(index_elements=[NODES.c.node_id], set_=changed)
        )
    return mysql_insert(NODES).values(values).on_duplicate_key_update(changed)
