"""A coordinator in the test's event loop, which recovers the servers of a `RecoveryHarness` on request."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from services.changes.cluster_view import ClusterView
from services.host.times import utc_now
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase, Recovery
from services.planning.step_kinds import StepKind
from services.store.clusters import StoredCluster
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.support.changes.coordinators import build_coordinator
from tests.support.changes.fakes import FakeLease
from tests.support.changes.leader_process import (
    CLUSTER,
    LeaderOptions,
    PollingObserver,
    actionable_view,
    settings_of,
    view_of,
)
from tests.support.changes.recovery_harness import RecoveryHarness, login_of


def leader_options(harness: RecoveryHarness, folder: Path, **settings: object) -> LeaderOptions:
    """Return the options for a recovery of the harness's master, with a store in the folder."""
    return LeaderOptions(
        database=folder / "orchestray.db",
        login=login_of(harness.topology),
        failed=harness.master.key,
        seen=tuple(harness.seen.values()),
        settings=tuple(settings.items()),
    )


class CoordinatorNode:
    """A coordinator with its own connection to a shared store, and the views that Topology would give it."""

    def __init__(self, harness: RecoveryHarness, order: LeaderOptions, store: Store) -> None:
        self.harness = harness
        self.order = order
        self.store = store
        self.lease = FakeLease(term=1)
        self.settings = settings_of(order)
        self.events = PollingObserver(order, store)
        self.coordinator = build_coordinator(
            store, settings=lambda: self.settings, lease=lambda: self.lease, observer=self.events
        )

    @classmethod
    @asynccontextmanager
    async def running(
        cls, harness: RecoveryHarness, folder: Path, *, records_cluster: bool = True, **settings: object
    ) -> AsyncIterator[CoordinatorNode]:
        """Run a node during the block. All nodes in the same folder share one store."""
        order = leader_options(harness, folder, **settings)
        store = await Store.open(order.database)
        try:
            if records_cluster and not await store.clusters.load():
                await store.clusters.create(StoredCluster(id=CLUSTER, master_key=order.failed))
            node = cls(harness, order, store)
            await node.coordinator.synchronise()
            try:
                yield node
            finally:
                await node.coordinator.stop()
        finally:
            await store.close()

    async def view(self) -> ClusterView:
        return await actionable_view(self.order)

    async def view_with_master_up(self) -> ClusterView:
        return await view_of(self.order.seen, self.order.failed, self.order.login)

    async def recover(self, view: ClusterView | None = None, *, patience_seconds: float = 60) -> InstanceKey:
        view = view or await self.view()
        finding = next(entry for entry in view.findings if entry.analyzed_instance_key == self.order.failed)
        return await asyncio.wait_for(self.coordinator.recover_now(view, finding), patience_seconds)

    def hold_before(self, kind: StepKind, phase: JournalPhase) -> tuple[asyncio.Event, asyncio.Event]:
        """Pause the recovery before it journals this step and phase.

        Return two events: the first is set when the recovery gets there, and setting the second resumes it.
        """
        reached, proceed = asyncio.Event(), asyncio.Event()
        write = self.store.journal.write

        async def write_after_pause(*entries: JournalEntry) -> None:
            if not proceed.is_set() and any((e.kind, e.phase) == (kind.value, phase) for e in entries):
                reached.set()
                await asyncio.wait_for(proceed.wait(), 30)
            await write(*entries)

        self.store.journal.write = write_after_pause  # type: ignore[method-assign]
        return reached, proceed

    async def recoveries(self) -> tuple[Recovery, ...]:
        return await self.store.recoveries.page(RecoveryFilter(), now=utc_now())

    async def step_messages(self) -> list[str]:
        found = await self.recoveries()
        return [step.message for recovery in found for step in await self.store.journal.steps(recovery.uid)]
