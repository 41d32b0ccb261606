"""Writes poll results to the store in the background, so that polls never wait for the store."""

from __future__ import annotations

from collections.abc import Callable

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.monitoring.instance_json import instance_to_json, lasting_facts
from services.store.instances import InstanceStore, KnownInstance
from services.store.write_behind import WriteBehind

_BATCH_SECONDS = 1.0
_RENEW_SECONDS = 60.0
"""The write interval for volatile fields (positions, GTID sets, lag). Others are written on change."""


class InstanceWriter:
    """Queues instance writes. ``on_write`` goes to `WriteBehind`. With raft, rows are updated, not added."""

    def __init__(
        self, store: InstanceStore, on_write: Callable[[int, float, float], None], *, in_raft: bool
    ) -> None:
        save = store.update_many if in_raft else store.upsert_many
        self.queue = WriteBehind(save, pause_seconds=_BATCH_SECONDS)
        self.queue.on_write = on_write
        self._written: dict[InstanceKey, tuple[int, float]] = {}
        """The hash of each instance's stable fields and its ``seen_at``, as of the last write."""

    def put(self, instance: Instance) -> None:
        """Queue a write if the instance's stable fields have changed or its stored row is stale."""
        facts, (written, _) = hash(lasting_facts(instance)), self._written.get(instance.key, (None, 0.0))
        if facts != written or self._is_stale(instance):
            self._written[instance.key] = facts, instance.seen_at
            self.queue.put(
                KnownInstance(
                    key=instance.key,
                    facts=instance_to_json(instance),
                    cluster_id=instance.cluster_id,
                    last_seen=instance.last_seen_timestamp,
                )
            )

    def renew(self, instance: Instance) -> None:
        """Queue a write if the stored row is stale. Use this when only volatile fields have changed."""
        if self._is_stale(instance):
            self.put(instance)

    def _is_stale(self, instance: Instance) -> bool:
        _, at = self._written.get(instance.key, (0, 0.0))
        return not at or instance.seen_at - at >= _RENEW_SECONDS

    def discard(self, key: InstanceKey) -> None:
        self._written.pop(key, None)
        self.queue.discard(key)

    def mark_all_unsaved(self) -> None:
        """Mark all instances as unsaved, because the store has lost data."""
        self._written.clear()
