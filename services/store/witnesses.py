"""Records witnesses, so that a later leader can restore them.

A witness is a replica whose IO thread is restarted to test its master.
"""

from __future__ import annotations

import json

from sqlalchemy import Connection, delete, select

from services.model.keys import InstanceKey
from services.store.database import StorePart
from services.store.rows import refuse_stale_term, upsert
from services.store.schema import SETTINGS

_PREFIX = "witness:"
_OPEN = select(SETTINGS).where(SETTINGS.c.name.like(_PREFIX + "%"))


class WitnessStore(StorePart):
    """Stores witnesses by cluster. ``cluster_id`` may end in ``/suffix`` if a cluster has several."""

    async def begin(self, cluster_id: str, witness: InstanceKey, net_timeout: int, *, term: int) -> None:
        """Record a witness before its IO thread is stopped and its ``replica_net_timeout`` is lowered.

        ``net_timeout`` is the original value. Raises StaleTermError.
        """
        value = json.dumps({"host": witness.hostname, "port": witness.port, "net_timeout": net_timeout})
        row = {"name": _PREFIX + cluster_id, "value": value}

        def work(connection: Connection) -> None:
            refuse_stale_term(connection, term)
            upsert(connection, SETTINGS, [row])

        await self._database.write(work)

    async def end(self, cluster_id: str) -> None:
        statement = delete(SETTINGS).where(SETTINGS.c.name == _PREFIX + cluster_id)
        await self._database.write(lambda connection: connection.execute(statement))

    async def open(self) -> dict[str, tuple[InstanceKey, int]]:
        """Return the witnesses that are not yet restored, with their original timeouts, by cluster id."""
        return await self._database.read(read_open_witnesses)


def read_open_witnesses(connection: Connection) -> dict[str, tuple[InstanceKey, int]]:
    witnesses = {}
    for row in connection.execute(_OPEN):
        value = json.loads(row.value)
        key = InstanceKey(value["host"], value["port"])
        witnesses[row.name.removeprefix(_PREFIX)] = key, int(value["net_timeout"])
    return witnesses
