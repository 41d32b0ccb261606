"""Makes a server available as the donor of a rebuild."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from services.changes.cluster_view import ClusterView, FreshViews, patient_view
from services.changes.errors import ChangeRefusedError
from services.healing.durability_keeper import DurabilityKeeper
from services.model.commit_wait import is_waiting_for_ack
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError
from services.mysql.session import LeaderLease
from services.store.errors import StoreError

_POLL_SECONDS = 2.0
_HANGING_SECONDS = 4.0
"""Longer than it takes a probe to report that waiting commits block its poll."""
_REPOLL_SECONDS = 0.1


class Donors:
    """Tracks which servers are in use as donors. Use it only from the leader's event loop."""

    def __init__(self, keeper: DurabilityKeeper, views: FreshViews) -> None:
        self._keeper, self._views = keeper, views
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

    def refuse_if_paused(self, key: InstanceKey, view: ClusterView) -> None:
        """Raise ChangeRefusedError if the server is a master that a pause keeps from being unblocked."""
        master = view.instance(key)
        if master is None or key != view.cluster.master_key:
            return
        # A poll that has timed out reports no wait.
        has_replica = any(peer.master_key == key and peer.semi_sync_replica_status for peer in view.instances)
        waits = is_waiting_for_ack(master.commit_wait) or (master.may_be_waiting_for_ack and not has_replica)
        if waits and (pause := self._keeper.describe_pause(master, view)):
            raise ChangeRefusedError(
                f"{key} cannot serve a new replica while its commits wait, and DurabilityPolicy may not end "
                f"that wait while {pause}; then repeat this command"
            )

    async def unblock_if_hanging(
        self, key: InstanceKey, view: ClusterView, began: float, lease: LeaderLease
    ) -> None:
        """Unblock a master if its poll hangs. Until that is reported, it looks healthy.

        ``view`` was requested at the monotonic time ``began``. Raises ChangeRefusedError during a pause.
        """
        while (master := view.instance(key)) is not None:
            if master.may_be_waiting_for_ack:
                self.refuse_if_paused(key, view)
                await self.unblock(key, lease)
                return
            may_hang = master.is_mariadb and master.semi_sync_master_enabled and master.is_last_check_valid
            if not may_hang or master.checked_at >= began or time.monotonic() > began + _HANGING_SECONDS:
                return
            await asyncio.sleep(_REPOLL_SECONDS)
            view = await patient_view(self._views, key)
