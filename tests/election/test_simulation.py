"""A seeded simulation of many elections, with virtual clocks and faults between nodes and store.

The election code is real, and so is the in-memory database. The simulated network delays and loses requests
and replies, and delivers some requests long after they timed out. Each node's clock runs at its own speed.
After every event, the test checks that at most one node leads, that terms increase, and that no term ever has
two leaders.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Coroutine, Generator
from typing import Any

import pytest
from sqlalchemy import Connection, Engine, StaticPool, create_engine

from services.leadership.election.lease_election import LeaseElection
from services.store.errors import StoreTimeoutError, StoreUnavailableError
from services.store.schema import METADATA

LENGTH, RENEW = 3.0, 1.0
EVENTS = 9000
SPEEDS = (0.97, 1.0, 1.03)  # the takeover factor of 1.1 covers clock rates that differ by under 10%


class Pause:
    def __await__(self) -> Generator[None]:
        yield


class Simulation:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = 1000.0
        self.engine: Engine = create_engine("sqlite://", poolclass=StaticPool)
        METADATA.create_all(self.engine)
        self.delayed_requests: list[Callable[[Connection], object]] = []
        self.nodes = [SimulatedNode(self, n, speed, holds_node_lock=False) for n, speed in enumerate(SPEEDS)]
        self.leader_of: dict[int, SimulatedNode] = {}
        self.changes = 0

    def apply[T](self, work: Callable[[Connection], T]) -> T:
        with self.engine.begin() as connection:
            return work(connection)

    def event(self) -> None:
        self.now += self.random.choice((0.0, 0.001, 0.02, 0.1, 0.3))
        if self.delayed_requests and self.random.random() < 0.05:
            self.apply(self.delayed_requests.pop(self.random.randrange(len(self.delayed_requests))))
        n = self.random.randrange(len(self.nodes))
        if self.random.random() < 0.001:  # the process dies and restarts with the node lock
            self.nodes[n].task.close()
            self.nodes[n] = SimulatedNode(self, n, self.nodes[n].speed, holds_node_lock=True)
        self.nodes[n].resume()
        self.check()

    def check(self) -> None:
        leading = [(node, held) for node in self.nodes if (held := node.election.leadership()) is not None]
        assert len(leading) <= 1, f"two lead at {self.now}: {leading}"
        for node, held in leading:
            if held.term not in self.leader_of:
                assert held.term > max(self.leader_of, default=0), "a term fell"
                self.leader_of[held.term] = node
            assert self.leader_of[held.term] is node, f"term {held.term} had two leaders"
            assert held.term == max(self.leader_of), "a former leader leads again in its old term"


class SimulatedNode:
    """A process that runs election steps, is sometimes paused, and sometimes releases its lease."""

    def __init__(self, simulation: Simulation, n: int, speed: float, *, holds_node_lock: bool) -> None:
        self.simulation = simulation
        self.speed = speed
        self.paused_until = 0.0
        self.election = LeaseElection(
            self,  # type: ignore[arg-type]
            f"node{n}",
            length=LENGTH,
            renew=RENEW,
            holds_node_lock=holds_node_lock,
            clock=lambda: simulation.now * speed,
        )
        self.task: Coroutine[Any, Any, None] = self._run()

    def resume(self) -> None:
        if self.simulation.random.random() < 0.01:
            longest = self.simulation.random.choice((3, 9)) * LENGTH  # also longer than an extended lease
            self.paused_until = self.simulation.now + self.simulation.random.uniform(0, longest)
        if self.simulation.now >= self.paused_until:
            self.task.send(None)

    async def _run(self) -> None:
        while True:
            await self.election.step()
            if self.simulation.random.random() < 0.01:
                await self.election.release()
            due = self.simulation.now + RENEW * self.simulation.random.uniform(0.5, 1.2)
            while self.simulation.now < due:
                await Pause()

    async def apart(self, work, *, limit_seconds, writes):
        return await (self.write if writes else self.read)(work, limit_seconds=limit_seconds)

    async def read[T](self, work: Callable[[Connection], T], *, limit_seconds: float) -> T:
        await Pause()
        found = self.simulation.apply(work)
        await Pause()
        return found

    async def write[T](self, work: Callable[[Connection], T], *, limit_seconds: float) -> T:
        await Pause()
        fate = self.simulation.random.random()
        if fate < 0.04:
            raise StoreUnavailableError("the request was lost")
        if fate < 0.08:
            self.simulation.delayed_requests.append(work)
            raise StoreTimeoutError("no answer; the request arrives later")
        done = self.simulation.apply(work)
        await Pause()
        if fate < 0.16:
            raise StoreTimeoutError("the answer was lost")
        return done


@pytest.mark.parametrize("seed", range(15))
def test_at_most_one_node_leads_under_random_faults(seed: int) -> None:
    simulation = Simulation(seed)
    for _ in range(EVENTS):
        simulation.event()
    assert len(simulation.leader_of) > 5, "there were elections at all"
    for node in simulation.nodes:
        node.task.close()
    simulation.engine.dispose()
