"""The node of a simulated walk. A restart keeps only what is in its store."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable

from services.config import Settings
from tests.simulation.walks.frozen import FrozenWalk
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.leader import Leader
from tests.simulation.walks.monitor import Monitor
from tests.simulation.walks.returning import ReturningServers
from tests.simulation.walks.site import Site
from tests.simulation.walks.steps import WalkSteps
from tests.simulation.walks.store import Store

__all__ = ["WalkNode"]

_POLL_SECONDS = 1.0
_IDLE_POLLS = 3
"""While no server changes, only every third poll is made, which saves much of the CPU time."""


class WalkNode:
    """``monitor``, ``leader`` and ``returning`` are created anew at each start."""

    def __init__(
        self, frozen: FrozenWalk, site: Site, judge: Judge, rng: random.Random, log: Callable[[str], None]
    ) -> None:
        policy, _, last_replica = site.walk.cluster.policy.partition(".")
        self.settings = Settings(
            RecoverMasterClusterFilters=("*",),
            RecoverIntermediateMasterClusterFilters=("*",),
            RecoverNonWriteableMaster=frozen.recovers_read_only_master,
            InstancePollSeconds=1,
            RecoveryRetryMaxSeconds=4,
            AheadReplicaWaitSeconds=3,
            RejoinPolicy=site.walk.rejoin_policy,
            **({"DurabilityPolicy": policy, "OnLastReplicaLost": last_replica} if policy else {}),
        )
        self.can_save = frozen.can_save
        self.store, self.steps = Store(), WalkSteps(site, judge, rng, site.now)
        self._site, self._judge, self._rng, self._log = site, judge, rng, log
        self._watching: asyncio.Task[None] | None = None

    @property
    def is_up(self) -> bool:
        return self._watching is not None

    @property
    def is_busy(self) -> bool:
        return self.is_up and bool(self.leader.is_busy or self.store.rebuilds)

    async def start(self) -> None:
        if self.is_up:
            return
        self._log("the node starts")
        self.monitor = Monitor(self._site, self.store, self.settings, self._rng, self._log)
        self.leader = Leader(self.monitor, self.store, self.steps, self.settings, self._log)
        self.returning = ReturningServers(self.leader, self._site, self._judge, can_save=self.can_save)
        await self.monitor.load()
        self._watching = asyncio.ensure_future(self._watch())

    async def stop(self, *, cleanly: bool = False) -> None:
        if self._watching is None:
            return
        self._log(f"the node is {'stopped' if cleanly else 'killed'}")
        tasks, self._watching = [self._watching, *self.leader.tasks.values()], None
        if cleanly:
            await self.monitor.save()
        for task in tasks:
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    def raise_failures(self) -> None:
        if self._watching is not None:
            for task in (self._watching, *self.leader.tasks.values()):
                if task.done():
                    task.result()

    async def _watch(self) -> None:
        await asyncio.sleep(self._rng.uniform(0.0, _POLL_SECONDS))
        last, unchanged = None, 0
        while True:
            await self.monitor.save()
            state = self._site.summary(), self.store.summary()
            last, unchanged = state, unchanged + 1 if state == last else 0
            if unchanged == 0 or unchanged % _IDLE_POLLS == 1:
                await self._poll_and_act()
            await asyncio.sleep(_POLL_SECONDS)

    async def _poll_and_act(self) -> None:
        self.monitor.poll()
        self.returning.fence()
        await self.monitor.follow()
        self._direct_clients()
        self.leader.resume_unfinished()
        for view in self.monitor.views():
            self.leader.consider(view)
            self.returning.consider(view)

    def _direct_clients(self) -> None:
        """Move clients to the read-only master's writable source once the node names that as the master."""
        master = self._judge.master
        source = master.source if master.read_only and master.replicates else None
        is_named = source and any(
            record.master_key == source.key for record in self.store.clusters.records.values()
        )
        if is_named and source.is_avoided and not source.read_only:
            self._judge.made_master(source)

    def findings(self) -> list[str]:
        """Return what an operator reads: the reasons of all findings, and the errors of the last recovery."""
        found = [
            f"{finding.analysis} {finding.analyzed_instance_key}: {reason}"
            for view in self.monitor.views()
            for finding in view.findings
            for reason in finding.reasons
        ]
        return [*found, *filter(None, (*self.leader.reasons.values(), self.leader.last_errors))]
