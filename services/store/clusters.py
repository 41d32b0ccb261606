"""Stores the identity of each cluster, with its current master and its deposed masters."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from sqlalchemy import Connection, Delete, delete, select, update

from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, DeposedMaster
from services.store.audit import change_with_audit
from services.store.cluster_records import delete_cluster_record
from services.store.database import StorePart
from services.store.durability_records import row_name
from services.store.errors import MasterChangedError
from services.store.rows import execute_counted, is_server, key_columns, key_of, refuse_stale_term, upsert
from services.store.schema import CLUSTERS, DEPOSED_MASTERS, SETTINGS

_CLUSTERS = select(CLUSTERS).order_by(CLUSTERS.c.id)
_DEPOSED = select(DEPOSED_MASTERS).order_by(
    DEPOSED_MASTERS.c.deposed_at, DEPOSED_MASTERS.c.host, DEPOSED_MASTERS.c.port
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredCluster:
    """A cluster's stored identity. The id is generated, and stays the same when the master changes."""

    id: str
    master_key: InstanceKey
    alias: str = ""
    domain: str = ""
    promoted_at: str = ""  # UTC; empty until the originally discovered master is replaced


class ClusterStore(StorePart):
    async def load(self) -> tuple[StoredCluster, ...]:
        """Return all clusters, sorted by id."""
        return await self._read_rows(_CLUSTERS, _cluster_from_row)

    async def deposed_masters(self) -> tuple[DeposedMaster, ...]:
        """Return the deposed masters of all clusters, in the order in which they were deposed."""
        return await self._read_rows(_DEPOSED, _deposed_from_row)

    async def create(self, record: StoredCluster) -> StoredCluster:
        """Add a cluster and return its record. If the id already exists, return the stored record instead."""

        def work(connection: Connection) -> StoredCluster:
            stored = _read_for_update(connection, record.id)
            if stored is None:
                upsert(connection, CLUSTERS, [_cluster_columns(record)])
            return stored or record

        return await self._database.write(work)

    async def set_alias(self, cluster_id: str, alias: str, audit: AuditEntry | None = None) -> bool:
        """Set a cluster's alias; "" reverts to the suggested alias. Returns False for an unknown cluster."""
        statement = update(CLUSTERS).where(CLUSTERS.c.id == cluster_id).values(alias=alias)
        return await self._database.write(change_with_audit(statement, audit))

    async def forget(self, cluster_id: str) -> None:
        """Delete a cluster and its deposed masters. Its recoveries remain in the history."""

        def work(connection: Connection) -> None:
            connection.execute(delete(DEPOSED_MASTERS).where(DEPOSED_MASTERS.c.cluster_id == cluster_id))
            connection.execute(delete(SETTINGS).where(SETTINGS.c.name == row_name(cluster_id)))
            delete_cluster_record(connection, cluster_id)
            connection.execute(delete(CLUSTERS).where(CLUSTERS.c.id == cluster_id))

        await self._database.write(work)

    async def promote(
        self,
        cluster_id: str,
        *,
        expected: InstanceKey,
        master: InstanceKey,
        at: str,
        term: int,
        deposed: DeposedMaster | None = None,
    ) -> StoredCluster:
        """Record the cluster's new master and its deposed master in one transaction.

        ``expected`` is the master that the plan was made for. The call is idempotent. If the new master was
        deposed earlier, that record is removed. Raises MasterChangedError or StaleTermError.
        """
        return await self._database.write(
            partial(
                record_promotion,
                cluster_id=cluster_id,
                expected=expected,
                master=master,
                at=at,
                term=term,
                deposed=deposed,
            )
        )

    async def change_master(
        self, cluster_id: str, *, expected: InstanceKey, master: InstanceKey, at: str
    ) -> bool:
        """Record a change of master that an operator or another tool made.

        Returns False if ``expected`` is not the stored master: an earlier promotion takes precedence.
        """
        return await self._database.write(
            lambda connection: _replace_master(connection, cluster_id, expected, master, at)
        )

    async def follow_failover(
        self, deposed: DeposedMaster, *, master: InstanceKey, expected: InstanceKey
    ) -> bool:
        """Record a failover made by another tool. Returns False if ``expected`` is not the stored master."""

        def work(connection: Connection) -> bool:
            if not _replace_master(connection, deposed.cluster_id, expected, master, deposed.deposed_at):
                return False
            upsert(connection, DEPOSED_MASTERS, [_deposed_columns(deposed)])
            return True

        return await self._database.write(work)

    async def seen_again(self, cluster_id: str, key: InstanceKey, at: str) -> bool:
        """Record that a deposed master is reachable again.

        Returns True only the first time, which is when its lost transactions must be reported.
        """
        table = DEPOSED_MASTERS
        statement = (
            update(table)
            .where(table.c.cluster_id == cluster_id, is_server(table, key), table.c.seen_again_at == "")
            .values(seen_again_at=at)
        )
        return await self._database.write(lambda connection: execute_counted(connection, statement) > 0)

    async def rejoined(self, cluster_id: str, key: InstanceKey) -> bool:
        """Record that a deposed master has rejoined as a replica. Returns False if it was not deposed."""
        return await self._database.write(
            lambda connection: execute_counted(connection, _delete_deposed(cluster_id, key)) > 0
        )


def record_promotion(
    connection: Connection,
    *,
    cluster_id: str,
    expected: InstanceKey,
    master: InstanceKey,
    at: str,
    term: int,
    deposed: DeposedMaster | None,
) -> StoredCluster:
    """Run `ClusterStore.promote` inside the caller's transaction."""
    refuse_stale_term(connection, term)
    stored = _read_for_update(connection, cluster_id) or StoredCluster(id=cluster_id, master_key=expected)
    if stored.master_key not in (expected, master):
        raise MasterChangedError(cluster_id, expected, stored.master_key)
    updated = _set_master(connection, stored, master, at)
    if deposed is not None:
        upsert(connection, DEPOSED_MASTERS, [_deposed_columns(deposed)])
    return updated


def _read_for_update(connection: Connection, cluster_id: str) -> StoredCluster | None:
    statement = select(CLUSTERS).where(CLUSTERS.c.id == cluster_id).with_for_update()
    row = connection.execute(statement).one_or_none()
    return None if row is None else _cluster_from_row(row)


def _replace_master(
    connection: Connection, cluster_id: str, expected: InstanceKey, master: InstanceKey, at: str
) -> bool:
    stored = _read_for_update(connection, cluster_id)
    if stored is None or stored.master_key != expected:
        return False
    _set_master(connection, stored, master, at)
    return True


def _set_master(connection: Connection, stored: StoredCluster, master: InstanceKey, at: str) -> StoredCluster:
    if stored.master_key == master and stored.promoted_at:
        return stored  # a repeated call
    updated = replace(stored, master_key=master, promoted_at=at)
    upsert(connection, CLUSTERS, [_cluster_columns(updated)])
    connection.execute(_delete_deposed(stored.id, master))
    return updated


def _delete_deposed(cluster_id: str, key: InstanceKey) -> Delete:
    table = DEPOSED_MASTERS
    return delete(table).where(table.c.cluster_id == cluster_id, is_server(table, key))


def _cluster_from_row(row: Any) -> StoredCluster:
    return StoredCluster(
        id=row.id,
        master_key=InstanceKey(row.master_host, row.master_port) if row.master_host else NO_KEY,
        alias=row.alias,
        domain=row.domain,
        promoted_at=row.promoted_at,
    )


def _cluster_columns(record: StoredCluster) -> dict[str, Any]:
    return {
        "id": record.id,
        "master_host": record.master_key.hostname,
        "master_port": record.master_key.port,
        "alias": record.alias,
        "domain": record.domain,
        "promoted_at": record.promoted_at,
    }


def _deposed_from_row(row: Any) -> DeposedMaster:
    return DeposedMaster(
        cluster_id=row.cluster_id,
        key=key_of(row),
        deposed_at=row.deposed_at,
        until=row.until,
        term=row.term,
        recovery_uid=row.recovery_uid,
        executed_gtid_set=row.executed_gtid_set,
        seen_again_at=row.seen_again_at,
    )


def _deposed_columns(deposed: DeposedMaster) -> dict[str, Any]:
    return {
        "cluster_id": deposed.cluster_id,
        **key_columns(deposed.key),
        "deposed_at": deposed.deposed_at,
        "until": deposed.until,
        "term": deposed.term,
        "recovery_uid": deposed.recovery_uid,
        "executed_gtid_set": deposed.executed_gtid_set,
        "seen_again_at": deposed.seen_again_at,
    }
