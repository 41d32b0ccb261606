"""The base of all recovery simulations: servers, clients, the node and the checker, under a virtual clock."""

from __future__ import annotations

import random
from collections.abc import Coroutine
from typing import Any
from unittest.mock import patch

from services.changes.executor import ALL_ACTIONS
from services.changes.failover import replica_reads
from services.recovery import preconditions
from tests.simulation.recoveries.checker import Checker
from tests.simulation.recoveries.clock import START_TIME, VirtualLoop, run
from tests.simulation.recoveries.node import SimulatedNode
from tests.simulation.recoveries.servers import Server, Servers
from tests.simulation.recoveries.steps import Steps

TICK_SECONDS = 0.25
_CLIENTS = 3


class RecoverySimulation:
    """To use it, ``add`` the servers, then call ``add_node``, then ``run``."""

    def __init__(self, seed: int, *, verbose: bool, mariadb: bool = False) -> None:
        self.rng = random.Random(seed)
        self.loop = VirtualLoop()
        self.servers = Servers(mariadb=mariadb)
        self.log_lines: list[str] = []
        self.outcome = ""
        self._verbose = verbose

    def log(self, text: str) -> None:
        line = f"{self.loop.time() - START_TIME:8.3f}  {text}"
        self.log_lines.append(line)
        if self._verbose:
            print(line)

    def add(self, name: str, **kwargs: Any) -> Server:
        number, mariadb = len(self.servers.by_key) + 1, self.servers.gtids.mariadb
        server = Server(name=name, number=number, is_mariadb=mariadb, **kwargs)
        self.servers.by_key[server.key] = server
        return server

    def add_node(self, master: Server, *, all_repairs: bool) -> None:
        self.checker = Checker(self.servers, master.key)
        self.steps = Steps(self.servers, self.checker, self.rng, self.loop.time)
        self.node = SimulatedNode(self.servers, self.checker, self.steps, self.log, all_repairs=all_repairs)

    @property
    def master(self) -> Server:
        return self.servers.by_key[self.checker.master]

    @property
    def counts(self) -> dict[str, int]:
        return {
            name: getattr(self.checker, name) for name in ("promotions", "repairs", "refusals", "resumptions")
        }

    def tick(self, write_chance: float) -> None:
        """Let clients write to every writable server, and advance replication by one tick."""
        for server in self.servers:
            takes_writes = server.is_responsive and not server.read_only and len(server.waiting) < _CLIENTS
            if takes_writes and self.rng.random() < write_chance:
                self.servers.write(server)
        now = self.loop.time()
        for server, transaction, by in self.servers.replicate(now):
            self.checker.acknowledges(server, transaction, by, now)
        self.checker.check_time_limits(now)

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        with (
            patch.dict(ALL_ACTIONS, self.steps.actions, clear=True),
            patch.object(preconditions, "time", self.loop),
            patch.object(replica_reads, "time", self.loop),
        ):
            run(self.loop, work)
