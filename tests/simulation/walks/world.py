"""The servers, clients, node, DBA and judge of one simulated walk, under a virtual clock."""

from __future__ import annotations

import asyncio
import random
import tempfile
from collections.abc import Coroutine
from typing import Any

from services.config import Settings
from tests.simulation.recoveries.clock import START_TIME, VirtualLoop, run
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.boundary import Clock, simulated_io
from tests.simulation.walks.copies import Copies
from tests.simulation.walks.dba import Dba
from tests.simulation.walks.frozen import FrozenWalk
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.node import WalkNode
from tests.simulation.walks.site import CLIENTS, Host, Site
from tests.simulation.walks.steps import WalkSteps
from tests.simulation.walks.store import empty_store

_WRITE_CHANCE = 0.03
"""The probability of a write for each writable server and tick. A client also writes around each event."""


def _settings(frozen: FrozenWalk, saved_transactions: str) -> Settings:
    policy, _, last_replica = frozen.walk.cluster.policy.partition(".")
    return Settings(
        RecoverMasterClusterFilters=("*",),
        RecoverIntermediateMasterClusterFilters=("*",),
        RecoverNonWriteableMaster=frozen.recovers_read_only_master,
        DetachLostReplicasAfterMasterFailover=False,
        InstancePollSeconds=1,
        RecoveryPeriodBlockSeconds=0,
        RecoveryPeriodBlockMinutes=0,
        RecoveryRetryMaxSeconds=4,
        AheadReplicaWaitSeconds=3,
        RejoinPolicy=frozen.walk.rejoin_policy,
        RebuildProcesses=("copy",) * (frozen.walk.flavour == "mariadb"),
        ReplicationCredentialsQuery="SELECT user, password FROM meta.replication",
        SavedTransactionsDirectory=saved_transactions,
        **({"DurabilityPolicy": policy, "OnLastReplicaLost": last_replica} if policy else {}),
    )


class WalkEnvironment:
    def __init__(self, frozen: FrozenWalk, *, verbose: bool) -> None:
        self.rng, self.loop = random.Random(frozen.timing_seed), VirtualLoop()
        self.log_lines: list[str] = []
        self.outcome = ""
        self._verbose = verbose
        self.site = Site(frozen.walk, self.loop.time)
        self.judge = Judge(self.site, self.log)
        self.counts = self.judge.counts
        self._clock, self._saved = Clock(self.loop.time), tempfile.TemporaryDirectory()
        self.steps = WalkSteps(self.site, self.judge, self.rng, self.loop.time)
        self.copies = Copies(self.steps, self.judge, self._clock.time, can_save=frozen.can_save)
        settings = _settings(frozen, self._saved.name)
        self.node = WalkNode(settings, self.site, self.rng, now=self._clock.monotonic, log=self.log)
        self.dba = Dba(self.site, self.judge, self.rng, self.log)

    def log(self, text: str) -> None:
        text = text.replace(self._saved.name, "saved")  # the same walk must produce the same log
        self.log_lines.append(f"{self.loop.time() - START_TIME:8.3f}  {text}")
        if self._verbose:
            print(self.log_lines[-1])

    async def log_findings(self) -> None:
        text = self.site.gtids.text
        for host in self.site:
            source = f"{host.source.name}, IO thread {host.receiver.name}" if host.source else "none"
            state = "down" if not host.is_up else "read-only" if host.read_only else "writable"
            self.log(
                f"{host.name}: {state}; source {source}; lossless {host.is_lossless}; {text(host.logged)}"
            )
        for finding in await self.node.findings():
            self.log(f"finding: {finding}")

    # Clients

    def _write_to(self, host: Host) -> None:
        if not host.takes_writes or len(host.waiting) >= CLIENTS:
            return
        site, row = self.site, self.site.write(host)
        if site.walk.schema == "MyISAM" and len(site.written) % 2:
            site.myisam |= row
        if site.walk.schema == "binlog filter" and len(site.written) % 2:
            site.write_unlogged(host)

    def begin_writes(self) -> None:
        for host in self.site:
            self._write_to(host)

    async def write(self) -> None:
        """Have a client write to every writable server now, and let the rows replicate."""
        self.begin_writes()
        await asyncio.sleep(2 * TICK_SECONDS)

    def _direct_clients(self) -> None:
        """Move clients to the read-only master's writable source once the node names that as the master."""
        master = self.judge.master
        source = master.source if master.read_only and master.replicates else None
        if source is not None and source.is_avoided and not source.read_only and self.node.is_up:
            identity = self.node.monitor.inventory.identity(
                self.node.monitor.topology.instances[source.key].cluster_id
            )
            if identity is not None and identity.master_key == source.key:
                self.judge.made_master(source)

    async def _tick_until(self, work: Coroutine[Any, Any, None]) -> None:
        task, site = asyncio.ensure_future(work), self.site
        while not task.done():
            for host in site:
                if not host.read_only and self.rng.random() < _WRITE_CHANCE:
                    self._write_to(host)
            for host, row, _ in site.replicate(self.loop.time()):
                self.judge.acknowledged(host, row)
            self.judge.check_no_row_is_lost()
            await asyncio.sleep(TICK_SECONDS)
            self.node.raise_failures()
            self._direct_clients()
        task.result()

    # Rule 3: the cluster recovers

    def is_protected(self) -> bool:
        """Return whether one server commits and has a replica; under a policy, with lossless semi-sync."""
        site = self.site
        writers = [host for host in site if site.can_commit(host)]
        if len(writers) != 1:
            return False
        replicas = [replica for replica in site.connected_to(writers[0]) if replica.replicates]
        return bool(replicas) and (writers[0].is_lossless or not site.walk.is_managed)

    def is_hindered(self) -> bool:
        return bool(self.site.cut or self.judge.pauses or not self.node.is_up or self.node.is_busy)

    def is_sound(self) -> bool:
        """Return whether nothing is left to heal, so that the master's death is an ordinary one."""
        self.dba.split_off -= {host for host in self.site if host.replicates or host.takes_writes}
        return (
            self.is_protected()
            and not self.is_hindered()
            and all(host.is_responsive and not host.is_stranger and not host.gaps for host in self.site)
            and all(
                host.replicates != (host.takes_writes or host in self.dba.split_off) for host in self.site
            )
        )

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        empty_store()
        self.loop.set_task_factory(self.node.create_task)
        with self._saved, simulated_io(self._clock, self.steps, self.copies):
            run(self.loop, self._tick_until(work))
