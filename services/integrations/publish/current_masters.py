"""The master of each cluster as the Leader knows it, for everything that leads clients there.

Topology's report is as old as a poll, and on a node that has just begun to act it may be from before a
failover. So it only says where to look: ``confirm`` decides, just before a master is published.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

__all__ = ["CurrentMasters", "next_change"]

_OUTDATED_SECONDS = 10.0
"""For so long after a promotion, a report that names another master is taken for one from before it."""


async def next_change(changed: asyncio.Event, seconds: float) -> None:
    """Wait for it, so long at most. Before Python 3.12, ``wait_for`` may swallow a cancellation."""
    timer = asyncio.get_running_loop().call_later(seconds, changed.set)
    try:
        await changed.wait()
    finally:
        timer.cancel()


class CurrentMasters:
    """Belongs to one event loop. ``confirm`` finds out whether clients may write to a server now."""

    def __init__(self, confirm: Callable[[InstanceKey], Awaitable[bool]]) -> None:
        self.confirm = confirm
        self._reported: dict[str, PublishedMaster] = {}
        self._promotions: dict[str, tuple[float, InstanceKey]] = {}
        self._followers: set[asyncio.Event] = set()

    def get(self, cluster_id: str) -> PublishedMaster | None:
        reported = self._reported.get(cluster_id)
        if reported is None or cluster_id not in self._promotions:
            return reported
        until, new = self._promotions[cluster_id]
        is_outdated = reported.key != new and time.monotonic() < until
        return replace(reported, key=new, is_verified=True) if is_outdated else reported

    def by_cluster(self) -> Mapping[str, PublishedMaster]:
        return {one.cluster_id: one for one in map(self.get, self._reported) if one is not None}

    def reported(self, masters: Iterable[PublishedMaster]) -> None:
        """What Topology sees now."""
        self._reported = {one.cluster_id: one for one in masters}
        for cluster_id, (_, new) in tuple(self._promotions.items()):
            if cluster_id not in self._reported or self._reported[cluster_id].key == new:
                del self._promotions[cluster_id]
        self.wake()

    def promoted(self, cluster_id: str, new: InstanceKey) -> None:
        """It counts from now on, before Topology has polled it."""
        self._promotions[cluster_id] = time.monotonic() + _OUTDATED_SECONDS, new
        self.wake()

    @contextmanager
    def following(self) -> Iterator[asyncio.Event]:
        """An event that is set whenever there may be something to publish."""
        changed = asyncio.Event()
        self._followers.add(changed)
        try:
            yield changed
        finally:
            self._followers.discard(changed)

    def wake(self) -> None:
        for changed in self._followers:
            changed.set()
