"""Saves round trips in a failover by performing some reads together with an earlier step."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field

from services.changes.steps.channel_settings import ChannelState
from services.model.instance import Instance
from services.model.keys import InstanceKey

__all__ = ["ReadAhead"]

_FRESH_SECONDS = 0.1


@dataclass(slots=True)
class ReadAhead:
    with_stop: dict[InstanceKey, Instance] = field(default_factory=dict)
    """The last known state of the replicas to read in the same packet that stops their IO thread."""
    with_opening: tuple[InstanceKey, ...] = ()
    """The replicas whose channels are read while the candidate is being made writable."""
    channels: dict[InstanceKey, asyncio.Task[ChannelState | None]] = field(default_factory=dict)
    _stopped: dict[InstanceKey, tuple[float, Instance]] = field(default_factory=dict)

    def put_stopped(self, replica: Instance) -> None:
        self._stopped[replica.key] = time.monotonic(), replica

    def take_stopped(self, key: InstanceKey) -> Instance | None:
        """Pop a replica's saved state. Return None if it is stale because another replica stopped slowly."""
        at, replica = self._stopped.pop(key, (0.0, None))
        return replica if time.monotonic() - at < _FRESH_SECONDS else None
