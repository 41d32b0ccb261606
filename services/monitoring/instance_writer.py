"""Writes to the store what polls read, without a poll waiting for it."""

from __future__ import annotations

from collections.abc import Callable

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.monitoring.instance_json import instance_to_json, lasting_facts
from services.store.instances import InstanceStore, KnownInstance
from services.store.write_behind import WriteBehind

__all__ = ["InstanceWriter"]

_GATHER_SECONDS = 1.0
_RENEW_SECONDS = 60.0
"""Fields that always move (positions, GTID sets, lag) are written so often; all others, when they change."""


class InstanceWriter:
    """``on_write`` is called as by `WriteBehind`. In raft only servers that are in the store are written."""

    def __init__(
        self, store: InstanceStore, on_write: Callable[[int, float, float], None], *, in_raft: bool
    ) -> None:
        save = store.update_many if in_raft else store.upsert_many
        self._behind = WriteBehind(save, pause_seconds=_GATHER_SECONDS)
        self._behind.on_write = on_write
        self._written: dict[InstanceKey, tuple[int, float]] = {}
        """The hash of what lasts, and when it was seen."""

    @property
    def last_error(self) -> str:
        return self._behind.last_error

    def start(self) -> None:
        self._behind.start()

    async def close(self) -> None:
        await self._behind.close()

    def put(self, instance: Instance) -> None:
        """Have it written, unless the store has all that matters of it."""
        facts, (written, _) = hash(lasting_facts(instance)), self._written.get(instance.key, (None, 0.0))
        if facts != written or self._is_old(instance):
            self._written[instance.key] = facts, instance.seen_at
            self._behind.put(
                KnownInstance(
                    key=instance.key,
                    facts=instance_to_json(instance),
                    cluster_id=instance.cluster_id,
                    last_seen=instance.last_seen_timestamp,
                )
            )

    def renew(self, instance: Instance) -> None:
        """Have it written if that was long ago. Only fields that always move have changed."""
        if self._is_old(instance):
            self.put(instance)

    def _is_old(self, instance: Instance) -> bool:
        _, at = self._written.get(instance.key, (0, 0.0))
        return not at or instance.seen_at - at >= _RENEW_SECONDS

    def discard(self, key: InstanceKey) -> None:
        self._written.pop(key, None)
        self._behind.discard(key)

    def write_all_again(self) -> None:
        """The store has lost what was written."""
        self._written.clear()
