"""Witnesses: replicas whose receiver is restarted to test their master. A later term restores them."""

from __future__ import annotations

import json

from sqlalchemy import Connection, delete, select

from services.model.keys import InstanceKey
from services.store.database import Database
from services.store.rows import refuse_stale_term, upsert
from services.store.schema import SETTINGS

__all__ = ["WitnessStore", "open_witnesses_in"]

_PREFIX = "witness:"
_OPEN = select(SETTINGS).where(SETTINGS.c.name.like(_PREFIX + "%"))


class WitnessStore:
    """``cluster_id`` may end in ``/`` and a suffix, to distinguish the witnesses of one cluster."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def begin(self, cluster_id: str, witness: InstanceKey, net_timeout: int, *, term: int) -> None:
        """Before its receiver is stopped, and its ``replica_net_timeout`` lowered from ``net_timeout``.

        Raises StaleTermError.
        """
        value = json.dumps({"host": witness.hostname, "port": witness.port, "net_timeout": net_timeout})
        row = {"name": _PREFIX + cluster_id, "value": value}

        def work(connection: Connection) -> None:
            refuse_stale_term(connection, term)
            upsert(connection, SETTINGS, [row])

        await self._database.write(work)

    async def end(self, cluster_id: str) -> None:
        """It has been restored."""
        statement = delete(SETTINGS).where(SETTINGS.c.name == _PREFIX + cluster_id)
        await self._database.write(lambda connection: connection.execute(statement))

    async def open(self) -> dict[str, tuple[InstanceKey, int]]:
        """Cluster id to witness and its time-out, of those that were begun and not ended."""
        return await self._database.read(open_witnesses_in)


def open_witnesses_in(connection: Connection) -> dict[str, tuple[InstanceKey, int]]:
    """As `WitnessStore.open`."""
    found = {}
    for row in connection.execute(_OPEN):
        value = json.loads(row.value)
        key = InstanceKey(value["host"], value["port"])
        found[row.name.removeprefix(_PREFIX)] = key, int(value["net_timeout"])
    return found
