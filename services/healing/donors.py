"""Makes a server available as the donor of a rebuild."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from services.healing.durability_keeper import DurabilityKeeper
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError
from services.mysql.session import LeaderLease
from services.store.errors import StoreError

__all__ = ["Donors"]

_POLL_SECONDS = 2.0


class Donors:
    """Tracks which servers are in use as donors. Use it only from the leader's event loop."""

    def __init__(self, keeper: DurabilityKeeper) -> None:
        self._keeper = keeper
        self._busy: set[InstanceKey] = set()

    def is_busy(self, donor: InstanceKey) -> bool:
        """Return whether the donor is already serving a copy. MySQL allows only one CLONE at a time."""
        return donor in self._busy

    @asynccontextmanager
    async def reserve_donor(self, donor: InstanceKey, lease: LeaderLease) -> AsyncIterator[None]:
        """Reserve a donor for a copy, and keep unblocking its commits in case it is or becomes the master."""
        self._busy.add(donor)
        watching = asyncio.ensure_future(self._keep_unblocked(donor, lease))
        try:
            yield
        finally:
            self._busy.discard(donor)
            watching.cancel()

    async def _keep_unblocked(self, master: InstanceKey, lease: LeaderLease) -> None:
        while True:
            with suppress(StoreError, NodeError):
                await self.unblock(master, lease)
            await asyncio.sleep(_POLL_SECONDS)

    async def unblock(self, master: InstanceKey, lease: LeaderLease) -> None:
        """Unblock a master whose commits wait for a replica that needs the master in order to rejoin."""
        await self._keeper.make_available(master, lease)
