"""Wires up the operations that restore a cluster's redundancy."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.healing.attempts import Attempts
from services.healing.commit_waits import CommitWaits
from services.healing.durability_keeper import DurabilityKeeper
from services.healing.rebuilds import Rebuilds
from services.healing.returning_servers import REJOIN_REQUESTS, ReturningServers
from services.model.keys import InstanceKey
from services.mysql.session import LeaderLease
from services.operations.service import OperationService
from services.planning.operations.kinds import Driver, names_run_by
from services.planning.rejoin.rebuild import REBUILD, is_master_again
from services.recovery.coordinator import Coordinator
from services.recovery.reason_events import NotRecovered

_RETRY_SECONDS = 10.0


class SelfHealing:
    """Runs rejoins, rebuilds and durability policies as background tasks on the leader's event loop."""

    def __init__(
        self,
        coordinator: Coordinator,
        settings: Callable[[], Settings],
        operations: OperationService,
        spawn: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        self._attempts = attempts = Attempts(spawn)
        self._keeper = DurabilityKeeper(coordinator, operations, attempts)
        self._waits = CommitWaits(coordinator, attempts)
        self.rebuilds = Rebuilds(coordinator, self._keeper)
        self.returning = ReturningServers(
            coordinator.runner, settings, operations, self.rebuilds, attempts, waits=self._waits
        )
        operations.register(names_run_by(Driver.REBUILD), self.rebuilds.request)
        operations.register(REJOIN_REQUESTS, self.returning.request)

    def start_due_healing(self, view: ClusterView, lease: LeaderLease) -> NotRecovered:
        """Start any healing that is due. Call this after the coordinator, as recoveries take priority."""
        self.returning.start_due_rejoins(view, lease)
        master = view.instance(view.cluster.master_key)
        if master is not None and not view.cluster.is_fragment and is_master_again(master, view.instances):
            self._attempts.start((REBUILD, master.key), partial(self._abandon_rebuild, master.key))
        reasons = self._keeper.start_due_plans(view, lease)
        self._waits.start_due_attempts(view, lease)
        return reasons

    async def _abandon_rebuild(self, key: InstanceKey) -> None:
        self._attempts.postpone((REBUILD, key), _RETRY_SECONDS)
        await self.rebuilds.abandon(key)
