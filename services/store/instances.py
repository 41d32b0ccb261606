"""Stores the known instances, so that a node does not have to rediscover them at startup."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, and_, bindparam, delete, select, update

from services.model.keys import InstanceKey
from services.store.database import StorePart
from services.store.rows import key_columns, key_of, upsert
from services.store.schema import KNOWN_INSTANCES

_KEYS = select(KNOWN_INSTANCES.c.host, KNOWN_INSTANCES.c.port)
_UNOBSERVED = _KEYS.where(KNOWN_INSTANCES.c.facts == "")
_IS_GIVEN_SERVER = and_(
    KNOWN_INSTANCES.c.host == bindparam("of_host"), KNOWN_INSTANCES.c.port == bindparam("of_port")
)


@dataclass(frozen=True, slots=True)
class KnownInstance:
    """A server's state at its last poll. ``facts`` is JSON from `services.monitoring.instance_json`."""

    key: InstanceKey
    facts: str
    cluster_id: str = ""
    last_seen: str = ""  # UTC; empty if never seen


class InstanceStore(StorePart):
    async def upsert_many(self, instances: Sequence[KnownInstance]) -> None:
        """Insert or replace the given instances atomically."""
        rows = [{**key_columns(known.key), **_poll_columns(known)} for known in instances]
        await self._database.write(lambda connection: upsert(connection, KNOWN_INSTANCES, rows))

    async def load_all(self) -> tuple[KnownInstance, ...]:
        """Return all known instances, sorted by key."""
        statement = select(KNOWN_INSTANCES).order_by(KNOWN_INSTANCES.c.host, KNOWN_INSTANCES.c.port)
        return await self._read_rows(
            statement, lambda row: KnownInstance(key_of(row), row.facts, row.cluster_id, row.last_seen)
        )

    async def keys(self) -> frozenset[InstanceKey]:
        return await self._database.read(_read_keys)

    async def unobserved(self) -> tuple[InstanceKey, ...]:
        """Return the sorted keys of servers that were added but never polled successfully by any node."""
        return tuple(sorted(await self._read_rows(_UNOBSERVED, key_of)))

    async def update_many(self, instances: Sequence[KnownInstance]) -> None:
        """Update the given instances, skipping unknown ones. With raft, only the log may add servers."""
        rows = [
            {"of_host": known.key.hostname, "of_port": known.key.port, **_poll_columns(known)}
            for known in instances
        ]
        statement = update(KNOWN_INSTANCES).where(_IS_GIVEN_SERVER)
        if rows:
            await self._database.write(lambda connection: connection.execute(statement, rows))

    async def add(self, keys: Collection[InstanceKey]) -> None:
        """Add servers that have not been polled yet. Servers that are already known are left unchanged."""
        wanted = set(keys)

        def work(connection: Connection) -> None:
            new = sorted(wanted - _read_keys(connection))
            upsert(connection, KNOWN_INSTANCES, [unobserved_row(key) for key in new])

        if wanted:
            await self._database.write(work)

    async def forget(self, keys: Collection[InstanceKey]) -> None:
        """Delete the given servers, ignoring unknown keys. Their registrations are kept."""
        rows = [{"of_host": key.hostname, "of_port": key.port} for key in keys]
        statement = delete(KNOWN_INSTANCES).where(_IS_GIVEN_SERVER)
        if rows:
            await self._database.write(lambda connection: connection.execute(statement, rows))


def unobserved_row(key: InstanceKey) -> dict[str, Any]:
    return {**key_columns(key), "facts": "", "cluster_id": "", "last_seen": ""}


def _poll_columns(known: KnownInstance) -> dict[str, str]:
    return {"facts": known.facts, "cluster_id": known.cluster_id, "last_seen": known.last_seen}


def _read_keys(connection: Connection) -> frozenset[InstanceKey]:
    return frozenset(map(key_of, connection.execute(_KEYS)))
