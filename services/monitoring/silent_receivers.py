"""Finds replicas that receive nothing although their source is ahead. They report no lag by themselves."""

from __future__ import annotations

from services.cluster_record.unreceived import has_unreceived
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory

_MIN_SECONDS = 3


class SilentReceivers:
    def __init__(self) -> None:
        self._behind_since: dict[InstanceKey, float] = {}
        """When a poll of the source first showed a position that the replica had not received."""

    def update(self, inventory: Inventory) -> None:
        """Set ``unreceived_seconds``. Only a poll of the replica after that of its source proves anything."""
        known, before, self._behind_since = inventory.instances, self._behind_since, {}
        for replica in [
            server
            for server in known.values()
            if server.seen_at > server.received_at or server.unreceived_seconds
        ]:
            source, seconds = known.get(replica.master_key), 0
            if source is not None and has_unreceived(replica, source):
                since = before.get(replica.key, 0.0)
                since = self._behind_since[replica.key] = (
                    since if since >= replica.received_at else max(source.seen_at, replica.received_at)
                )
                seconds = int(replica.seen_at - since) if replica.seen_at - since >= _MIN_SECONDS else 0
            if seconds != replica.unreceived_seconds:
                inventory.set_registered(replica.key, unreceived_seconds=seconds)
