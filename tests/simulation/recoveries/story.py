"""One seed's story: a topology is drawn, suffers, is healed, and must then be well."""

from __future__ import annotations

import asyncio

from services.model.instance import ThreadState
from tests.simulation.recoveries.faults import Faults
from tests.simulation.recoveries.servers import Server, lossless
from tests.simulation.recoveries.world import TICK_SECONDS, World

__all__ = ["Story", "story"]

_SUFFERING_SECONDS = 10.0
_HEALED_SECONDS = 5.0
_LEADER_DIES = 0.06
"""Probability in each tick of a recovery."""
_RULES = ("neutral", "neutral", "neutral", "prefer", "prefer_not", "must_not")


class Story(World):
    def __init__(self, seed: int, *, aloud: bool = False) -> None:
        super().__init__(seed, aloud=aloud)
        self.add_node(self._draw_topology(), all_repairs=True)
        self.faults = Faults(self.chance, self.servers, self.checker, self.node, self.say)

    def _draw_topology(self) -> Server:
        chance, count = self.chance, self.chance.randint(2, 5)
        wait_count = chance.choice((0, 1, 1, 1, 2)) if count > 2 else chance.choice((0, 1))
        self.servers.wait_count = wait_count
        master = self.add("db0", read_only=False, starts_read_only=False)
        if wait_count:
            master.semi_sync = lossless(wait_count)
        for number in range(1, count + 1):
            replica = self.add(f"db{number}", promotion_rule=chance.choice(_RULES))
            replica.acknowledges = bool(wait_count) and (number <= wait_count or chance.random() < 0.7)
            replica.is_slow = chance.random() < 0.4
            replica.relay_log_recovery = chance.random() < 0.7
            above = [one for one in self.servers if one not in (master, replica)]
            is_first_tier = number <= max(1, wait_count) or chance.random() < 0.7
            replica.point_to(master if is_first_tier else chance.choice(above))
        if chance.random() < 0.15:  # two co-masters, one of them passive
            master.point_to(next(one for one in self.servers if one.source is master))
        rules = ", ".join(
            f"{one.name} {one.promotion_rule}{f' below {one.source.name}' if one.source is not None else ''}"
            for one in self.servers
        )
        self.say(f"semi-sync waits for {wait_count}; {rules}")
        return master

    async def happen(self) -> None:
        watching = asyncio.ensure_future(self.node.watch())
        end = self.loop.time() + _SUFFERING_SECONDS
        fault_at = self.loop.time() + self.chance.uniform(1.5, 3.0)
        while self.loop.time() < end:
            if self.loop.time() >= fault_at:
                await self.faults.happen()
                fault_at = self.loop.time() + self.chance.choice((0.1, 0.5, 1.0, 2.0, 4.0))
            if not self.node.is_free and self.chance.random() < _LEADER_DIES:
                self.say("the leader dies")
                await self.node.die()
            await self._pass(watching)
        self._heal()
        end = self.loop.time() + _HEALED_SECONDS
        while self.loop.time() < end or not (self.node.is_free or self.loop.time() > end + 100):
            await self._pass(watching)
        self.checker.finish(is_free=self.node.is_free)
        self.outcome = "read-only in the end" if self.master.read_only else "writable in the end"

    async def _pass(self, watching: asyncio.Task[None]) -> None:
        self.tick(write_chance=0.4)
        await asyncio.sleep(TICK_SECONDS)
        if watching.done():
            watching.result()

    def _heal(self) -> None:
        self.say("all is healed")
        self.servers.cut.clear()
        for server in self.servers:
            self.faults.revive(server)
            is_left = server.source is None or server.source.key != self.checker.master
            if server.receiver is ThreadState.STOPPED and self.node.is_free and not is_left:
                server.receiver = ThreadState.OTHER


def story(seed: int, *, aloud: bool = False) -> Story:
    """Raises BrokenPromiseError, or what else went wrong."""
    told = Story(seed, aloud=aloud)
    told.run(told.happen())
    return told
