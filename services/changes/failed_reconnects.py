"""Stores and reads which replicas did not reconnect after orchestray restarted their IO threads."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from services.changes.cluster_view import ClusterView
from services.host.times import utc_now
from services.model.keys import InstanceKey
from services.model.records.registrations import InstanceTag
from services.model.tags import FAILED_RECONNECT
from services.store.errors import StoreError
from services.store.store import Store


async def tag_failed_reconnect(store: Store, replica: InstanceKey) -> None:
    with suppress(StoreError):  # it must not fail a failover, and no optional change runs without the store
        await store.tags.put(InstanceTag(key=replica, name=FAILED_RECONNECT, value=utc_now()))


async def with_failed_reconnects(store: Store, view: ClusterView) -> ClusterView:
    """Return the view with the store's tags, which may be newer than the topology's. Raises StoreError."""
    tagged = await store.tags.keys_with(FAILED_RECONNECT)
    instances = (
        replace(server, has_failed_reconnect=True) if server.key in tagged else server
        for server in view.instances
    )
    return replace(view, instances=tuple(instances))
