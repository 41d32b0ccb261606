"""Makes a server available as the donor of a rebuild."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from services.mysql.session import Mandate
from services.operations.durability_keeper import DurabilityKeeper
from services.topology.instance import Instance
from services.topology.keys import InstanceKey

__all__ = ["Donors"]


class Donors:
    """Belongs to the leader's event loop."""

    def __init__(self, keeper: DurabilityKeeper) -> None:
        self._keeper = keeper
        self._busy: set[InstanceKey] = set()

    def is_busy(self, donor: InstanceKey) -> bool:
        """MySQL serves one CLONE at a time."""
        return donor in self._busy

    @contextmanager
    def using(self, donor: InstanceKey) -> Iterator[None]:
        self._busy.add(donor)
        try:
            yield
        finally:
            self._busy.discard(donor)

    async def unblock(self, master: Instance, mandate: Mandate) -> None:
        """Ends commits that wait for the very replica that needs the master in order to return."""
        if master.semi_sync_master_enabled and not master.read_only:
            await self._keeper.make_available(master.key, mandate)
