"""Injects random faults into simulated servers."""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.simulation.recoveries.checker import Checker
from tests.simulation.recoveries.node import SimulatedNode
from tests.simulation.recoveries.servers import NODE, Server, Servers


class Faults:
    def __init__(
        self,
        rng: random.Random,
        servers: Servers,
        checker: Checker,
        node: SimulatedNode,
        log: Callable[[str], None],
    ) -> None:
        self._rng = rng
        self._servers = servers
        self._checker = checker
        self._node = node
        self._log = log

    @property
    def _master(self) -> Server:
        return self._servers.by_key[self._checker.master]

    async def inject(self) -> None:
        """Inject one random fault. At least half of the faults target the master."""
        injectors = (
            self._crash, self._pause, self._cut, self._isolate, self._stop, self.revive, self._heal_network,
            self._stop_replication_and_cut_node, self._blackout, None,
        )  # fmt: skip
        victim = self._master if self._rng.random() < 0.5 else self._rng.choice(list(self._servers))
        injector = self._rng.choices(injectors, (5, 2, 3, 2, 1, 5, 3, 1, 2, 2))[0]
        if injector is None:
            self._log("the leader dies")
            await self._node.die()
            return
        self._log(f"{injector.__name__.strip('_').replace('_', ' ')}: {victim.name}")
        injector(victim)

    def _crash(self, server: Server) -> None:
        server.is_up = False

    def _pause(self, server: Server) -> None:
        server.is_paused = True

    def _others(self, server: Server) -> list[str]:
        return [NODE, *(other.name for other in self._servers if other is not server)]

    def _cut(self, server: Server) -> None:
        other = self._rng.choice(self._others(server))
        self._log(f"  from {other}")
        self._servers.cut.add(frozenset((server.name, other)))

    def _isolate(self, server: Server) -> None:
        self._servers.cut |= {frozenset((server.name, name)) for name in self._others(server)}

    def _stop(self, server: Server) -> None:
        """Stop the server's IO thread, as an operator might."""
        server.stop_receiver()

    def revive(self, server: Server) -> None:
        if not server.is_up:
            self._servers.restart(server, self._node.now())
        server.is_paused = False

    def _heal_network(self, _server: Server) -> None:
        self._servers.cut.clear()

    def _stop_replication_and_cut_node(self, _server: Server) -> None:
        """Stop all IO threads and cut the node off from the master."""
        self._servers.cut.add(frozenset((self._master.name, NODE)))
        for server in self._servers:
            server.stop_receiver()

    def _blackout(self, _server: Server) -> None:
        """Take down the master, and restart all other servers at once."""
        master = self._master
        master.is_up = False
        for server in self._servers:
            if server is not master:
                self._servers.restart(server, self._node.now())
