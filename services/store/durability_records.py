"""Stores the durability record of each managed cluster's master and, during a failover, of its successor."""

from __future__ import annotations

import json

from sqlalchemy import Connection, select

from services.model.keys import InstanceKey
from services.model.records.durability_record import NO_RECORD, DurabilityRecord
from services.store.database import StorePart
from services.store.rows import refuse_stale_term, upsert
from services.store.schema import CLUSTERS, SETTINGS

Records = dict[InstanceKey, DurabilityRecord]
_PREFIX = "durability:"
_ALL = select(SETTINGS).where(SETTINGS.c.name.like(_PREFIX + "%"))


class DurabilityStore(StorePart):
    async def put(self, cluster_id: str, master: InstanceKey, record: DurabilityRecord, *, term: int) -> None:
        """Store a master's durability record, or delete it if given NO_RECORD. Raises StaleTermError."""

        def work(connection: Connection) -> None:
            refuse_stale_term(connection, term)
            row = connection.execute(select(CLUSTERS).where(CLUSTERS.c.id == cluster_id)).one_or_none()
            current = InstanceKey(row.master_host, row.master_port) if row is not None else master
            kept = {current: _read_records(connection, cluster_id).get(current, NO_RECORD), master: record}
            value = [(key.hostname, key.port, rec.to_json()) for key, rec in kept.items() if rec != NO_RECORD]
            upsert(connection, SETTINGS, [{"name": row_name(cluster_id), "value": json.dumps(value)}])

        await self._database.write(work)

    async def of_cluster(self, cluster_id: str) -> Records:
        return await self._database.read(lambda connection: _read_records(connection, cluster_id))

    async def load(self) -> dict[str, Records]:
        """Return the durability records of all clusters, keyed by cluster id."""
        return await self._database.read(
            lambda connection: {
                row.name.removeprefix(_PREFIX): _parse_records(row.value) for row in connection.execute(_ALL)
            }
        )


def row_name(cluster_id: str) -> str:
    return _PREFIX + cluster_id


def _read_records(connection: Connection, cluster_id: str) -> Records:
    statement = select(SETTINGS.c.value).where(SETTINGS.c.name == row_name(cluster_id))
    return _parse_records(connection.execute(statement).scalar() or "[]")


def _parse_records(value: str) -> Records:
    return {
        InstanceKey(host, port): DurabilityRecord.from_json(text) for host, port, text in json.loads(value)
    }
