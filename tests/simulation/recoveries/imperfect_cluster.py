"""Builds a scenario of ``tests.trials.scenario`` from simulated servers, up to the moment of its fault."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.model.instance import ThreadState
from services.planning.plan import SemiSync
from tests.simulation.recoveries.servers import NODE, Server, lossless
from tests.simulation.recoveries.world import TICK_SECONDS, RecoverySimulation
from tests.trials import scenario as scenarios
from tests.trials.scenario import ABSENT, MASTER, Change, Condition, Event, Scenario

_ABSENT_SECONDS = 5.0
_DEFAULT_TIMEOUT_MS = 10_000


class ImperfectCluster(RecoverySimulation):
    """Servers are indexed by their scenario names. A prefix makes the host names sort in the scenario's
    order.
    """

    def __init__(self, scenario: Scenario, seed: int, *, verbose: bool) -> None:
        super().__init__(seed, verbose=verbose, mariadb=scenario.flavour == "mariadb")
        self.scenario, self.errant = scenario, 0
        self.log(str(scenario))
        layout = scenario.initial_layout()
        self.named = {name: self.add(f"db{at}{name}") for at, name in enumerate(scenario.names)}
        for name, server in self.named.items():
            server.relay_log_recovery = scenario.relay_log_recovery
            server.acknowledges = name in layout.acknowledging
            if name in layout.sources:
                server.point_to(self[layout.sources[name]])
        master = self[layout.master]
        master.read_only, master.semi_sync = False, self._semi_sync(layout.durability)
        self.add_node(master, all_repairs=False)

    def __getitem__(self, name: str) -> Server:
        return self.named[name]

    def link(self, *ends: str) -> frozenset[str]:
        return frozenset(NODE if name == scenarios.NODE else self[name].name for name in ends)

    def with_condition(self, *conditions: Condition) -> list[Server]:
        return [self[replica.name] for replica in self.scenario.replicas if replica.condition in conditions]

    def _semi_sync(self, durability: str) -> SemiSync | None:
        full = lossless(self.scenario.wait_count)
        return {"lossless": full, "timeout": replace(full, timeout_ms=_DEFAULT_TIMEOUT_MS)}.get(durability)

    async def _settle(self, *, writes: bool = True) -> None:
        """Write once, and let the transaction replicate through all tiers."""
        for first in (True, False, False):
            self.tick(write_chance=first and writes)
        await asyncio.sleep(TICK_SECONDS)

    async def prepare(self) -> None:
        scenario = self.scenario
        await self._settle()
        self.node.poll()
        for event in scenario.history:
            if not event.late:
                await self._play(event, writes=True)
        for replica in scenario.replicas:
            self._impose(self[replica.name], replica.condition)
        await self._settle()
        for server in self.with_condition(Condition.PURGED):
            server.purged = server.logged
        if self.with_condition(*ABSENT):
            self.node.poll()
            await asyncio.sleep(_ABSENT_SECONDS)
            await self._settle()
        self.node.poll()
        for event in scenario.history:
            if event.late:
                await self._play(event, writes=not scenario.idle)
        locked = self.with_condition(Condition.LAGGING, Condition.BACKUP_LOCK)
        for server in locked:
            server.is_blocked = True
        await self._settle(writes=bool(locked) or not scenario.idle)
        if scenario.ahead:
            behind = {replica.name for replica in scenario.replicas_of(MASTER)} - {scenario.ahead}
            self.servers.cut = {self.link(MASTER, name) for name in behind}
            await self._settle()
            self.servers.cut = set()

    async def _play(self, event: Event, *, writes: bool) -> None:
        """Apply a history event, and poll only the changed server and those that the node then asks for."""
        server = self.master if event.change is Change.DURABILITY else self[event.server]
        polled = [server]
        match event.change:
            case Change.RELOCATE:
                server.point_to(
                    self[
                        next(
                            replica.source
                            for replica in self.scenario.replicas
                            if replica.name == event.server
                        )
                    ]
                )
            case Change.RESTART:
                self.servers.restart(server, self.loop.time())
            case Change.DURABILITY:
                server.semi_sync = self._semi_sync(self.scenario.durability)
            case Change.ACKNOWLEDGING:
                server.acknowledges = not server.acknowledges
                if server.source is not None:
                    server.start_receiver()
            case Change.TAKEOVER | Change.FAILOVER:
                if event.change is Change.FAILOVER:
                    self.servers.restart(server, self.loop.time())
                self._hand_over(server, self[MASTER])
                polled = list(self.servers)
        await self._settle(writes=writes)
        self.node.poll(polled)

    def _hand_over(self, old: Server, new: Server) -> None:
        new.forget_source()
        new.semi_sync, old.semi_sync = old.semi_sync, None
        new.read_only, old.read_only = False, True
        old.applied = old.executed
        for server in self.servers:
            if old in (server, server.source):
                server.point_to(new)
        self.checker.master = new.key
        self.node.promoted(old.key, new.key, deposes=False)

    def _impose(self, server: Server, condition: Condition) -> None:
        server.is_up = condition not in ABSENT
        server.is_delayed = condition is Condition.DELAYED
        server.is_filtered = condition is Condition.FILTERED
        server.is_broken = condition is Condition.SQL_BROKEN
        match condition:
            case Condition.DOWNTIMED | Condition.MAINTENANCE:
                self.node.register(server.key, is_downtimed=True)
            case Condition.MUST_NOT:
                server.promotion_rule = "must_not"
                self.node.register(server.key, promotion_rule="must_not")
            case Condition.ERRANT:
                self.errant |= self.servers.write(server, domain=server.number)
            case Condition.SQL_STOPPED | Condition.SQL_BROKEN:
                server.applier = ThreadState.STOPPED
