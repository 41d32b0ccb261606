"""Stores the cluster records as JSON, in the settings table."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from sqlalchemy import Connection, delete, select

from services.store.database import StorePart
from services.store.rows import upsert
from services.store.schema import CLUSTERS, SETTINGS

_PREFIX = "members:"
_PART_CHARACTERS = 60_000
"""A TEXT column holds 64 KiB, so the record of a very large cluster takes several rows. JSON is ASCII."""
_ALL = select(SETTINGS).where(SETTINGS.c.name.like(_PREFIX + "%")).order_by(SETTINGS.c.name)


class ClusterRecordStore(StorePart):
    async def put(self, records: Sequence[tuple[str, str]]) -> None:
        """Store cluster records, given as (cluster id, JSON) pairs. Forgotten clusters are skipped."""

        def work(connection: Connection) -> None:
            wanted = CLUSTERS.c.id.in_([cluster_id for cluster_id, _ in records])
            known = set(connection.execute(select(CLUSTERS.c.id).where(wanted)).scalars())
            for cluster_id, text in records:
                if cluster_id in known:
                    delete_cluster_record(connection, cluster_id)
                    upsert(connection, SETTINGS, _split_into_rows(cluster_id, text))

        await self._database.write(work)

    async def load(self) -> dict[str, str]:
        """Return the JSON of all records, by cluster id."""

        def work(connection: Connection) -> dict[str, str]:
            texts: defaultdict[str, str] = defaultdict(str)
            for row in connection.execute(_ALL):
                texts[row.name.removeprefix(_PREFIX).rpartition(":")[0]] += row.value
            return dict(texts)

        return await self._database.read(work)


def delete_cluster_record(connection: Connection, cluster_id: str) -> None:
    name = f"{_PREFIX}{cluster_id}:"
    connection.execute(delete(SETTINGS).where(SETTINGS.c.name.between(f"{name}000", f"{name}999")))


def _split_into_rows(cluster_id: str, text: str) -> list[dict[str, str]]:
    return [
        {"name": f"{_PREFIX}{cluster_id}:{part:03d}", "value": text[start : start + _PART_CHARACTERS]}
        for part, start in enumerate(range(0, len(text), _PART_CHARACTERS))
    ]
