"""Tracks the Leader's view of each cluster's master for the integrations that route clients to it.

The Topology actor's report is only as recent as its last poll, and on a new leader it may predate a failover.
The report is therefore only a hint, which ``confirm`` verifies just before a master is published.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

_OUTDATED_SECONDS = 10.0
"""For this long after a promotion, a report that names a different master is treated as outdated."""


async def wait_for_change(changed: asyncio.Event, seconds: float) -> None:
    """Wait up to ``seconds`` for the event."""
    timer = asyncio.get_running_loop().call_later(seconds, changed.set)
    try:
        await changed.wait()
    finally:
        timer.cancel()


class CurrentMasters:
    """The master of each cluster, for one event loop. ``confirm`` checks that a server may take writes."""

    def __init__(self, confirm: Callable[[InstanceKey], Awaitable[bool]]) -> None:
        self.confirm = confirm
        self._reported: dict[str, PublishedMaster] = {}
        self._promotions: dict[str, tuple[float, InstanceKey]] = {}
        self._subscribers: set[asyncio.Event] = set()

    def get(self, cluster_id: str) -> PublishedMaster | None:
        reported = self._reported.get(cluster_id)
        if reported is None or cluster_id not in self._promotions:
            return reported
        until, new = self._promotions[cluster_id]
        is_outdated = reported.key != new and time.monotonic() < until
        if not is_outdated:
            return reported
        barred, readers = reported.barred - {new} | {reported.key}, reported.readers - {new}
        return replace(
            reported, key=new, is_verified=True, is_restarting=False, barred=barred, readers=readers
        )

    def by_cluster(self) -> Mapping[str, PublishedMaster]:
        return {master.cluster_id: master for master in map(self.get, self._reported) if master is not None}

    def reported(self, masters: Iterable[PublishedMaster]) -> None:
        """Replace the known masters with the latest report from the Topology actor."""
        self._reported = {master.cluster_id: master for master in masters}
        for cluster_id, (_, new) in tuple(self._promotions.items()):
            if cluster_id not in self._reported or self._reported[cluster_id].key == new:
                del self._promotions[cluster_id]
        self.wake()

    def promoted(self, cluster_id: str, new: InstanceKey) -> None:
        """Record a promotion, which takes effect before the Topology actor has polled the new master."""
        self._promotions[cluster_id] = time.monotonic() + _OUTDATED_SECONDS, new
        self.wake()

    @contextmanager
    def subscribe(self) -> Iterator[asyncio.Event]:
        """Yield an event that is set whenever there may be a change to publish."""
        changed = asyncio.Event()
        self._subscribers.add(changed)
        try:
            yield changed
        finally:
            self._subscribers.discard(changed)

    def wake(self) -> None:
        for changed in self._subscribers:
            changed.set()
