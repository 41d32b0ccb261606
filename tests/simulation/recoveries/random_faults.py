"""Runs one seed of random faults: draw a topology, inject faults, end them, and check the final state."""

from __future__ import annotations

import asyncio

from services.model.instance import ThreadState
from tests.simulation.recoveries.faults import Faults
from tests.simulation.recoveries.servers import Server, lossless
from tests.simulation.recoveries.world import TICK_SECONDS, RecoverySimulation

_FAULT_SECONDS = 10.0
_HEALED_SECONDS = 5.0
_LEADER_DIES = 0.06
"""The probability that the leader dies, for each tick of a recovery."""
_RULES = ("neutral", "neutral", "neutral", "prefer", "prefer_not", "must_not")


class RandomFaultRun(RecoverySimulation):
    def __init__(self, seed: int, *, verbose: bool = False) -> None:
        super().__init__(seed, verbose=verbose)
        self.add_node(self._draw_topology(), all_repairs=True)
        self.faults = Faults(self.rng, self.servers, self.checker, self.node, self.log)

    def _draw_topology(self) -> Server:
        rng, count = self.rng, self.rng.randint(2, 5)
        wait_count = rng.choice((0, 1, 1, 1, 2)) if count > 2 else rng.choice((0, 1))
        self.servers.wait_count = wait_count
        master = self.add("db0", read_only=False, starts_read_only=False)
        if wait_count:
            master.semi_sync = lossless(wait_count)
        for number in range(1, count + 1):
            replica = self.add(f"db{number}", promotion_rule=rng.choice(_RULES))
            replica.acknowledges = bool(wait_count) and (number <= wait_count or rng.random() < 0.7)
            replica.is_slow = rng.random() < 0.4
            replica.relay_log_recovery = rng.random() < 0.7
            above = [server for server in self.servers if server not in (master, replica)]
            is_first_tier = number <= max(1, wait_count) or rng.random() < 0.7
            replica.point_to(master if is_first_tier else rng.choice(above))
        if rng.random() < 0.15:  # two co-masters, one of them passive
            master.point_to(next(server for server in self.servers if server.source is master))
        rules = ", ".join(
            f"{server.name} {server.promotion_rule}"
            f"{f' below {server.source.name}' if server.source is not None else ''}"
            for server in self.servers
        )
        self.log(f"semi-sync waits for {wait_count}; {rules}")
        return master

    async def play_all(self) -> None:
        watching = asyncio.ensure_future(self.node.watch())
        end = self.loop.time() + _FAULT_SECONDS
        fault_at = self.loop.time() + self.rng.uniform(1.5, 3.0)
        while self.loop.time() < end:
            if self.loop.time() >= fault_at:
                await self.faults.inject()
                fault_at = self.loop.time() + self.rng.choice((0.1, 0.5, 1.0, 2.0, 4.0))
            if not self.node.is_free and self.rng.random() < _LEADER_DIES:
                self.log("the leader dies")
                await self.node.die()
            await self._advance(watching)
        self._heal()
        end = self.loop.time() + _HEALED_SECONDS
        while self.loop.time() < end or not (self.node.is_free or self.loop.time() > end + 100):
            await self._advance(watching)
        self.checker.finish(is_free=self.node.is_free)
        self.outcome = "read-only in the end" if self.master.read_only else "writable in the end"

    async def _advance(self, watching: asyncio.Task[None]) -> None:
        self.tick(write_chance=0.4)
        await asyncio.sleep(TICK_SECONDS)
        if watching.done():
            watching.result()

    def _heal(self) -> None:
        self.log("all is healed")
        self.servers.cut.clear()
        for server in self.servers:
            self.faults.revive(server)
            is_left = server.source is None or server.source.key != self.checker.master
            if server.receiver is ThreadState.STOPPED and self.node.is_free and not is_left:
                server.receiver = ThreadState.OTHER


def run_random_faults(seed: int, *, verbose: bool = False) -> RandomFaultRun:
    """Run one seed. A violated invariant raises BrokenPromiseError."""
    simulation = RandomFaultRun(seed, verbose=verbose)
    simulation.run(simulation.play_all())
    return simulation
