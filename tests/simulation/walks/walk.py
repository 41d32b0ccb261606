"""Runs one simulated walk: set up, play the events, follow the node's advice, check that the cluster
recovers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import Any

from tests.simulation.checker import BrokenPromiseError
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.commands import Commands
from tests.simulation.walks.dba import within
from tests.simulation.walks.events import Events
from tests.simulation.walks.frozen import FrozenWalk
from tests.simulation.walks.generator import draw_walk
from tests.simulation.walks.world import WalkEnvironment
from tests.trials.scenario import MASTER
from tests.trials.walks.rules import NOTICE_SECONDS, STEADY_SECONDS
from tests.trials.walks.tiers import is_isolated
from tests.trials.walks.walk import Pace, Step

_HEAL_SECONDS = 5  # between events
_COPY_BEGINS_SECONDS = 4
_PATIENCE_SECONDS = 7  # before each command: the node may heal the cluster by itself
_SILENCE_SECONDS = 30  # with no command to run
_END_SECONDS = 180
_MAX_ROUNDS = 6


class SimulatedWalk(WalkEnvironment):
    def __init__(self, frozen: FrozenWalk, *, verbose: bool = False) -> None:
        super().__init__(frozen, verbose=verbose)
        self.site.hosts[MASTER].in_group = frozen.in_group
        self.steps_until_stop = frozen.leader_stops_after
        self.commands = Commands(self.site, self.judge, self.node, self.dba, self.log)
        repairs = "; RecoverNonWriteableMaster" * frozen.recovers_read_only_master
        self.log(f"{frozen.walk}{'; in a group' * frozen.in_group}{repairs}")

    async def play_all(self) -> None:
        await self.write()
        await self.node.start()
        if not await within(_SILENCE_SECONDS, lambda: self.is_protected() and not self.is_hindered()):
            raise BrokenPromiseError("rule 3: the new cluster has no protected writes")
        self._events = Events(self, self.commands)
        await asyncio.sleep(NOTICE_SECONDS - 1)
        await self._play()
        await self._end()

    async def _play(self) -> None:
        steps = self.site.walk.steps
        for at, step in enumerate(steps):
            playing = self._play_step(step, is_alone=is_isolated(steps, at))
            await (self._until_leader_stops(playing) if at == 0 and self.steps_until_stop else playing)

    async def _until_leader_stops(self, playing: Coroutine[Any, Any, None]) -> None:
        """Play an event and await its healing, but kill the node once it has run enough steps."""

        async def play_and_heal() -> None:
            await playing
            await self._settle(is_due=True)

        async def count(_step: object) -> None:
            self.steps_until_stop = max(0, self.steps_until_stop - 1)
            if not self.steps_until_stop:
                task.cancel()
                await asyncio.Future()

        task, self.steps.after_step = asyncio.ensure_future(play_and_heal()), count
        await asyncio.wait({task})
        self.steps.after_step = None
        await (self.node.stop() if task.cancelled() else task)

    async def _play_step(self, step: Step, *, is_alone: bool) -> None:
        await self._settle(is_alone)
        self.begin_writes()
        await asyncio.sleep(self.rng.choice((0, TICK_SECONDS, TICK_SECONDS)))
        has_happened = await self._events.play(step)
        self.begin_writes()
        if not has_happened:
            await self._events.undo()
            await self._assist_between_events()
        elif step.pace is Pace.COPYING:
            await within(_COPY_BEGINS_SECONDS, lambda: self.copies.running)
        else:
            await asyncio.sleep(self.rng.uniform(0, 0.3 if step.pace is Pace.AT_ONCE else 2))
            if step.pace is Pace.HEALED:
                await within(_HEAL_SECONDS, self._cannot_improve)
            await self._settle(is_alone and self._events.has_lasting_effects)
            await self._events.undo()
            await self._settle(is_alone)
            if step.pace is Pace.HEALED:
                await self._assist_between_events()

    async def _settle(self, is_due: bool) -> None:
        """Let the node poll what has happened and finish its work, before and after a manual change."""
        if is_due:
            await asyncio.sleep(NOTICE_SECONDS)
            await within(_SILENCE_SECONDS, lambda: not self.node.is_busy)

    def _cannot_improve(self) -> bool:
        is_any_down = not all(host.is_responsive for host in self.site)
        is_writable = self.judge.master.takes_writes and not self.site.cut
        return self.is_protected() or (is_any_down and is_writable) or not self.node.is_up

    async def _assist_between_events(self) -> None:
        """Follow the node's advice between events, so that the rest of the walk has a cluster to work on."""
        if self._events.has_lasting_effects or await within(_HEAL_SECONDS, self._cannot_improve):
            return
        self.commands.refused.clear()
        for _ in range(2):
            if self.is_protected() or self.is_hindered() or not await self._intervene():
                return
            await asyncio.sleep(1)

    async def _intervene(self) -> bool:
        """Set up a replica again if the DBA has split off all of them; otherwise follow the advice."""
        master, split_off = self.judge.master, self.dba.split_off
        split_off -= {host for host in self.site if host.replicates or host.takes_writes}
        others = [host for host in self.site if host is not master]
        roots = [host for host in others if host in split_off]
        if master.takes_writes and all(host in roots or host.source in roots for host in others):
            return await self._events.attempt(partial(self.dba.set_up_again, roots[0]))
        return await self.commands.follow_advice()

    async def _end(self) -> None:
        self.log("THE EVENTS END")
        await self._events.undo(everything=True)
        await self.node.start()
        await self.dba.boot(*self.site)
        self.commands.refused.clear()
        rounds, quiet_since = 0, self.loop.time()
        deadline = quiet_since + _END_SECONDS
        while not await self._is_steady():
            if self.node.is_busy and self.loop.time() < deadline:
                quiet_since = self.loop.time()
            if rounds < _MAX_ROUNDS and await self._intervene():
                rounds, quiet_since = rounds + 1, self.loop.time()
            elif self.loop.time() - quiet_since > _SILENCE_SECONDS:
                await self.log_findings()
                writers = sum(map(self.site.can_commit, self.site))
                problem = "protection is not restored" if writers == 1 else f"{writers} servers commit"
                why = "even after the named commands" if rounds else "and no finding names a command for that"
                raise BrokenPromiseError(f"rule 3: {problem}, {why}")
        self.outcome = "needed a command in the end" if rounds else "healed in the end"

    async def _is_steady(self) -> bool:
        if not await within(_PATIENCE_SECONDS, self.is_protected):
            return False
        master = self.judge.master
        return not await within(
            STEADY_SECONDS, lambda: not self.is_protected() or self.judge.master is not master
        )


def play(frozen: FrozenWalk, *, verbose: bool = False) -> SimulatedWalk:
    """Run a walk to its end. A violated rule raises BrokenPromiseError."""
    simulation = SimulatedWalk(frozen, verbose=verbose)
    simulation.run(simulation.play_all())
    return simulation


def walk(seed: int, *, verbose: bool = False) -> SimulatedWalk:
    """Draw the walk of one seed, and play it."""
    return play(draw_walk(seed), verbose=verbose)
