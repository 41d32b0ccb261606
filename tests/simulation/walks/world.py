"""The servers, clients, node, DBA and judge of one simulated walk, under a virtual clock."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Coroutine
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from services.changes.executor import ALL_ACTIONS
from services.changes.failover import replica_reads
from services.host.times import seconds_between
from services.monitoring import cluster_identities, current_registrations
from services.recovery import preconditions
from tests.simulation.recoveries.clock import START_TIME, VirtualLoop, run
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.dba import Dba
from tests.simulation.walks.frozen import FrozenWalk
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.monitor import utc_at
from tests.simulation.walks.node import WalkNode
from tests.simulation.walks.site import CLIENTS, Host, Site

__all__ = ["WalkEnvironment"]

_WRITE_CHANCE = 0.03
"""The probability of a write for each writable server and tick. A client also writes around each event."""


def _timing_stream(frozen: FrozenWalk) -> random.Random:
    """Return the random number generator for the simulation's delays, poll order and client writes.

    Changing its sequence changes how every saved walk in ``frozen_walks`` is replayed.
    """
    rng = random.Random(frozen.timing_seed)
    for _ in range(1 if frozen.walk.is_managed else 2):  # keeps the timing independent of drawn settings
        rng.random()
    return rng


class WalkEnvironment:
    def __init__(self, frozen: FrozenWalk, *, verbose: bool) -> None:
        self.rng, self.loop = _timing_stream(frozen), VirtualLoop()
        self.log_lines: list[str] = []
        self.outcome = ""
        self._verbose = verbose
        self.site = Site(frozen.walk, self.loop.time)
        self.judge = Judge(self.site, self.log)
        self.counts = self.judge.counts
        self.node = WalkNode(frozen, self.site, self.judge, self.rng, self.log)
        self.dba = Dba(self.site, self.judge, self.rng, self.log)

    def log(self, text: str) -> None:
        self.log_lines.append(f"{self.loop.time() - START_TIME:8.3f}  {text}")
        if self._verbose:
            print(self.log_lines[-1])

    def log_findings(self) -> None:
        text = self.site.gtids.text
        for host in self.site:
            source = f"{host.source.name}, IO thread {host.receiver.name}" if host.source else "none"
            state = "down" if not host.is_up else "read-only" if host.read_only else "writable"
            self.log(
                f"{host.name}: {state}; source {source}; lossless {host.is_lossless}; {text(host.logged)}"
            )
        for finding in self.node.findings() if self.node.is_up else ():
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
        node, store = self.node, self.node.store
        has_downtime = any(downtime.owner == "DBA" for downtime in store.downtimes.values())
        is_paused = has_downtime or store.maintenances or store.switches
        return bool(self.site.cut or is_paused or not node.is_up or node.is_busy)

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
        numbers = itertools.count(1)
        ids = SimpleNamespace(token_hex=lambda _length: f"cluster{next(numbers)}")

        def utc_now() -> str:
            return utc_at(self.loop.time())

        with (
            patch.dict(ALL_ACTIONS, self.node.steps.actions, clear=True),
            patch.object(preconditions, "time", self.loop),
            patch.object(replica_reads, "time", self.loop),
            patch.multiple(cluster_identities, secrets=ids, utc_now=utc_now),
            patch.multiple(
                current_registrations, time=self.loop, seconds_until=lambda at: seconds_between(utc_now(), at)
            ),
        ):
            run(self.loop, self._tick_until(work))
