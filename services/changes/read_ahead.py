"""Reads of a failover that travel with an earlier step, or beside it. Each saves a round trip."""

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
    """Replicas, as last known, to read in the packet that stops their receiver."""
    with_opening: tuple[InstanceKey, ...] = ()
    """Replicas whose channels are read while the candidate is opened."""
    channels: dict[InstanceKey, asyncio.Task[ChannelState | None]] = field(default_factory=dict)
    _stopped: dict[InstanceKey, tuple[float, Instance]] = field(default_factory=dict)

    def put_stopped(self, read: Instance) -> None:
        self._stopped[read.key] = time.monotonic(), read

    def take_stopped(self, key: InstanceKey) -> Instance | None:
        """Only once, and not if another replica took long to stop."""
        at, read = self._stopped.pop(key, (0.0, None))
        return read if time.monotonic() - at < _FRESH_SECONDS else None
