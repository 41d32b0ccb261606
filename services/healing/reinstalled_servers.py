"""Removes the incomplete-copy tag from a server that was reinstalled, because the tagged data is gone."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.tags import INCOMPLETE_COPY, TagTerm
from services.model.topology.tree import Topology
from services.mysql.errors import MySQLError
from services.store.store import Store


async def untag_reinstalled(
    store: Store,
    topology: Topology,
    keys: Iterable[InstanceKey],
    is_empty: Callable[[InstanceKey], Awaitable[bool]],
) -> None:
    """Untag the servers among ``keys`` that have no data. Raises StoreError."""
    for server in [topology.instances[key] for key in keys if key in topology.instances]:
        if not server.has_incomplete_copy or not _is_reinstalled(server, topology):
            continue
        try:
            if not await is_empty(server.key):  # a restored server also has no GTIDs while they are reset
                continue
        except MySQLError:
            continue
        message = f"{server.key} was reinstalled, so it is no longer tagged {INCOMPLETE_COPY}"
        entry = AuditEntry(at=utc_now(), type="untag", instance=server.key, message=message)
        await store.tags.remove(TagTerm(INCOMPLETE_COPY), key=server.key, audit=entry)


def _is_reinstalled(server: Instance, topology: Topology) -> bool:
    """Require both signs: a restored backup also has a new uuid, and a running clone has no GTIDs either."""
    if not server.is_last_check_valid or server.executed or server.is_being_rebuilt:
        return False
    masters = (topology.instances.get(cluster.master_key) for cluster in topology.clusters)
    entries = (master.cluster_record.member(server.key) for master in masters if master is not None)
    return any(entry is not None and entry.baseline.server_uuid != server.server_uuid for entry in entries)
