"""Stores server tags, server pools and host attributes."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from sqlalchemy import Connection, delete, select

from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.records.registrations import HostAttribute, InstanceTag, PoolMember
from services.model.tags import TagTerm
from services.store.audit import upsert_with_audit, write_audit_entries
from services.store.database import StorePart
from services.store.rows import is_server, key_columns, key_of, upsert
from services.store.schema import ATTRIBUTES, INSTANCE_TAGS, POOL_MEMBERS


class TagStore(StorePart):
    """Stores server tags. A tag persists until it is removed, even if its server is forgotten."""

    async def put(self, tag: InstanceTag, audit: AuditEntry | None = None) -> None:
        """Set a tag, replacing the server's existing tag of the same name."""
        row = {**key_columns(tag.key), "name": tag.name, "value": tag.value}

        await self._database.write(upsert_with_audit(INSTANCE_TAGS, row, audit))

    async def remove(
        self, term: TagTerm, *, key: InstanceKey = NO_KEY, audit: AuditEntry | None = None
    ) -> tuple[InstanceKey, ...]:
        """Remove matching tags from one server, or from all servers if ``key`` is NO_KEY.

        Returns the sorted keys of the affected servers, and writes ``audit`` for each of them.
        """
        table = INSTANCE_TAGS

        def work(connection: Connection) -> tuple[InstanceKey, ...]:
            # Compare in Python, because MySQL ignores trailing spaces.
            matching = [tag for tag in _read_tags(connection, key) if term.matches_tag(tag)]
            for tag in matching:
                connection.execute(delete(table).where(is_server(table, tag.key), table.c.name == tag.name))
            write_audit_entries(
                connection, [replace(audit, instance=tag.key) for tag in matching] if audit else []
            )
            return tuple(tag.key for tag in matching)

        return await self._database.write(work)

    async def tags(self, key: InstanceKey = NO_KEY) -> tuple[InstanceTag, ...]:
        """Return the tags of one server, or of all servers for NO_KEY, sorted by server and name."""
        return await self._database.read(lambda connection: _read_tags(connection, key))

    async def keys_with(self, name: str) -> frozenset[InstanceKey]:
        statement = select(INSTANCE_TAGS).where(INSTANCE_TAGS.c.name == name)
        return frozenset(await self._read_rows(statement, key_of))

    async def values_of(self, *names: str) -> dict[str, dict[InstanceKey, str]]:
        """Return for each of these tags the servers that have it, with its value there."""
        statement = select(INSTANCE_TAGS).where(INSTANCE_TAGS.c.name.in_(names))
        rows = await self._read_rows(statement, lambda row: (row.name, key_of(row), row.value))
        return {name: {key: value for tag, key, value in rows if tag == name} for name in names}


def _read_tags(connection: Connection, key: InstanceKey) -> tuple[InstanceTag, ...]:
    table = INSTANCE_TAGS
    statement = select(table).order_by(table.c.host, table.c.port, table.c.name)
    if key != NO_KEY:
        statement = statement.where(is_server(table, key))
    return tuple(
        InstanceTag(key=key_of(row), name=row.name, value=row.value) for row in connection.execute(statement)
    )


class PoolStore(StorePart):
    """Stores server pools. A pool is submitted as a whole, and its members expire unless resubmitted."""

    async def submit(
        self,
        pool: str,
        keys: Collection[InstanceKey],
        *,
        at: str,
        expires_at: str,
        audit: AuditEntry | None = None,
    ) -> None:
        """Replace all members of a pool. An empty list of keys empties the pool."""
        table = POOL_MEMBERS
        until = {"registered_at": at, "expires_at": expires_at}
        rows = [{"pool": pool, **key_columns(key), **until} for key in sorted(set(keys))]

        def work(connection: Connection) -> None:
            connection.execute(delete(table).where(table.c.pool == pool))
            upsert(connection, table, rows)
            write_audit_entries(connection, [audit])

        await self._database.write(work)

    async def members(self, now: str, pool: str = "") -> tuple[PoolMember, ...]:
        """Return the unexpired members of one pool or of all pools, sorted by pool and server."""
        table = POOL_MEMBERS
        statement = select(table).where(table.c.expires_at > now)
        statement = statement.order_by(table.c.pool, table.c.host, table.c.port)
        if pool:
            statement = statement.where(table.c.pool == pool)
        return await self._read_rows(
            statement,
            lambda row: PoolMember(
                pool=row.pool, key=key_of(row), registered_at=row.registered_at, expires_at=row.expires_at
            ),
        )


class AttributeStore(StorePart):
    async def put(self, attribute: HostAttribute, audit: AuditEntry | None = None) -> None:
        """Set a host attribute, replacing the host's existing attribute of the same name."""
        row = {
            "host": attribute.hostname,
            "name": attribute.name,
            "value": attribute.value,
            "submitted_at": attribute.submitted_at,
        }

        await self._database.write(upsert_with_audit(ATTRIBUTES, row, audit))

    async def named(self, name: str, host: str | None = None) -> tuple[HostAttribute, ...]:
        """Return the attribute with the given name for one host, or for all that have it, sorted by host."""
        table = ATTRIBUTES
        statement = select(table).where(table.c.name == name).order_by(table.c.host)
        return await self._read_rows(
            statement if host is None else statement.where(table.c.host == host),
            lambda row: HostAttribute(
                hostname=row.host, name=row.name, value=row.value, submitted_at=row.submitted_at
            ),
        )
