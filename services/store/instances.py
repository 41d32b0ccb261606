"""Stores the known instances, so that a node does not have to rediscover them at startup."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from sqlalchemy import Connection, bindparam, delete, select, update

from services.model.keys import InstanceKey
from services.store.database import Database
from services.store.rows import key_columns, key_of, upsert
from services.store.schema import KNOWN_INSTANCES

__all__ = ["InstanceStore", "KnownInstance"]

_UNOBSERVED = select(KNOWN_INSTANCES.c.host, KNOWN_INSTANCES.c.port).where(KNOWN_INSTANCES.c.facts == "")


@dataclass(frozen=True, slots=True)
class KnownInstance:
    """A server's state at its last poll. ``facts`` is JSON from `services.monitoring.instance_json`."""

    key: InstanceKey
    facts: str
    cluster_id: str = ""
    last_seen: str = ""  # UTC; empty if never seen


class InstanceStore:
    def __init__(self, database: Database) -> None:
        self._database = database

    async def upsert_many(self, instances: Sequence[KnownInstance]) -> None:
        """Insert or replace the given instances atomically."""
        rows = [
            {
                **key_columns(known.key),
                "facts": known.facts,
                "cluster_id": known.cluster_id,
                "last_seen": known.last_seen,
            }
            for known in instances
        ]
        await self._database.write(lambda connection: upsert(connection, KNOWN_INSTANCES, rows))

    async def load_all(self) -> tuple[KnownInstance, ...]:
        """Return all known instances, sorted by key."""
        table = KNOWN_INSTANCES

        def work(connection: Connection) -> tuple[KnownInstance, ...]:
            rows = connection.execute(select(table).order_by(table.c.host, table.c.port))
            return tuple(KnownInstance(key_of(row), row.facts, row.cluster_id, row.last_seen) for row in rows)

        return await self._database.read(work)

    async def keys(self) -> frozenset[InstanceKey]:
        table = KNOWN_INSTANCES

        def work(connection: Connection) -> frozenset[InstanceKey]:
            return frozenset(map(key_of, connection.execute(select(table.c.host, table.c.port))))

        return await self._database.read(work)

    async def unobserved(self) -> tuple[InstanceKey, ...]:
        """Return the sorted keys of servers that were added but never polled successfully by any node."""

        def work(connection: Connection) -> tuple[InstanceKey, ...]:
            return tuple(sorted(key_of(row) for row in connection.execute(_UNOBSERVED)))

        return await self._database.read(work)

    async def update_many(self, instances: Sequence[KnownInstance]) -> None:
        """Update the given instances, skipping unknown ones. With raft, only the log may add servers."""
        table = KNOWN_INSTANCES
        rows = [
            {
                "of_host": known.key.hostname,
                "of_port": known.key.port,
                "facts": known.facts,
                "cluster_id": known.cluster_id,
                "last_seen": known.last_seen,
            }
            for known in instances
        ]
        statement = update(table).where(
            table.c.host == bindparam("of_host"), table.c.port == bindparam("of_port")
        )
        if rows:
            await self._database.write(lambda connection: connection.execute(statement, rows))

    async def add(self, keys: Iterable[InstanceKey]) -> None:
        """Add servers that have not been polled yet. Servers that are already known are left unchanged."""
        table = KNOWN_INSTANCES
        wanted = sorted(set(keys))

        def work(connection: Connection) -> None:
            existing = {key_of(row) for row in connection.execute(select(table.c.host, table.c.port))}
            unseen = {"facts": "", "cluster_id": "", "last_seen": ""}
            rows = [{**key_columns(key), **unseen} for key in wanted if key not in existing]
            upsert(connection, table, rows)

        if wanted:
            await self._database.write(work)

    async def forget(self, keys: Iterable[InstanceKey]) -> None:
        """Delete the given servers, ignoring unknown keys. Their registrations are kept."""
        table = KNOWN_INSTANCES
        rows = [{"of_host": key.hostname, "of_port": key.port} for key in keys]
        statement = delete(table).where(
            table.c.host == bindparam("of_host"), table.c.port == bindparam("of_port")
        )
        if rows:
            await self._database.write(lambda connection: connection.execute(statement, rows))
