"""Plan and execute replica moves on real servers as the leader does, but without a store.

A tree is written ``"a>m b>m c>a"``, each replica followed by its source. ``m`` is the master, and the
replicas are ``a``, ``b`` and so on, in the order of their creation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import count
from string import ascii_lowercase

import pymysql

from services.changes.environment import Environment
from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import NO_KEY
from services.model.topology.merging import merge
from services.model.topology.tree import TreePolicy, derive
from services.mysql.dialect import modern_columns
from services.planning.compatibility import ReplicationPolicy
from services.planning.plan import Plan, Refusal
from services.planning.relocation.moves import MoveRequest, plan_move
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.flavours import MARIADB, MYSQL
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import TIMING, RecoveryHarness
from tests.support.folders import server_directory
from tests.support.mysql.reusable_topology import in_parallel
from tests.support.waiting import wait_until

_WITHOUT_GTID = {
    "mysql": replace(
        MYSQL,
        settings={**MYSQL.settings, "gtid-mode": "OFF", "enforce-gtid-consistency": "OFF"},
        change_source=MYSQL.change_source.replace(" SOURCE_AUTO_POSITION = 1,", ""),
    ),
    "mariadb": replace(MARIADB, change_source=MARIADB.change_source.replace("= slave_pos", "= no")),
}

_LETTERS = ascii_lowercase.replace("m", "")
NAMES = ("m", *_LETTERS, *(f"{letter}2" for letter in _LETTERS))
_MOVES = frozenset({StepKind.MOVE, StepKind.MOVE_BELOW, StepKind.MOVE_UP, StepKind.FOLLOW})
_ROWS = count(1)


def without_gtid(server_binary: Mysqld) -> Mysqld:
    """Return a variant of the binary whose servers replicate by file and position."""
    return replace(server_binary, flavour=_WITHOUT_GTID[server_binary.flavour.name])


@contextmanager
def running_topology(mysqld: Mysqld, spec: TopologySpec) -> Iterator[MySQLTopology]:
    """Run one topology for all tests of a module. ``Moves.fresh`` resets it between tests."""
    topology = MySQLTopology(mysqld, server_directory(), spec, die_with_parent=True)
    try:
        yield topology.start()
    finally:
        topology.stop()


class Moves:
    """Runs move commands on a topology, and checks the resulting tree."""

    def __init__(self, topology: MySQLTopology) -> None:
        self.harness = RecoveryHarness(topology, timing=replace(TIMING, connect_replica=2.0))
        self.mariadb = topology.flavour.name == "mariadb"
        self.servers = dict(zip(NAMES, topology.servers, strict=False))
        self._names = {server.key: name for name, server in self.servers.items()}

    @classmethod
    def fresh(cls, topology: MySQLTopology) -> Moves:
        """Reset the topology to its initial replication tree, with an empty table ``app.t``."""
        for server in topology.servers:
            if not server.is_running:
                server.start()
        moves = cls(topology)
        in_parallel(moves._reset_replica, topology.servers)
        in_parallel(moves._empty, topology.servers)
        for replica, source in topology.links():
            topology._replicate(replica, source)
        topology._await_replication()
        moves.harness.create_table()
        return moves

    def _reset_replica(self, server: MySQLServer) -> None:
        word = "SLAVE" if self.mariadb else "REPLICA"
        server.execute(f"STOP {word}", f"RESET {word} ALL")

    def _empty(self, server: MySQLServer) -> None:
        reset = ("RESET MASTER", "SET GLOBAL gtid_slave_pos = ''")
        server.execute(
            "SET SESSION sql_log_bin = 0",
            "SET GLOBAL read_only = 0",
            f"ALTER USER '{self.harness.topology.accounts.replication.user}'@'%' ACCOUNT UNLOCK",
            "DROP DATABASE IF EXISTS app",
            *(reset if self.mariadb else ("RESET BINARY LOGS AND GTIDS",)),
        )

    # Commands

    async def plan(self, words: str, pattern: str = "") -> Plan | Refusal:
        """Plan a command such as ``"relocate c a"`` for the current state of the servers."""
        name, server, *other = words.split()
        await self.poll_all()
        key = self.servers[other[0]].key if other else NO_KEY
        request = MoveRequest(name, self.servers[server].key, key, pattern)
        return plan_move(request, self.instances(), ReplicationPolicy())

    async def poll_all(self) -> None:
        await self.harness.poll_all()
        for server in self.harness.topology.servers:
            if not server.is_running:
                dead = Observation(key=server.key, outcome=CheckOutcome.REFUSED, error="connection refused")
                known = self.harness.seen.get(server.key)
                self.harness.seen[server.key] = merge(known, dead, now=100.0, utc="2026-11-23T08:00:00Z")

    def instances(self) -> list[Instance]:
        return list(derive(self.harness.seen.values(), [], TreePolicy(), 100.0).instances.values())

    def environment(self, lease: FakeLease | None = None) -> Environment:
        account = self.harness.topology.accounts.replication
        query = f"SELECT '{account.user}' AS user, '{account.password}' AS password" if self.mariadb else ""
        return replace(self.harness.environment(lease), credentials_query=query)

    async def run(self, plan: Plan) -> ChangeResult:
        env = self.environment()
        env.sessions.register_instances(self.instances())
        try:
            return await asyncio.wait_for(OperationRun(env).run(plan, self.instances()), 60)
        finally:
            await env.sessions.close()

    async def __call__(self, words: str, pattern: str = "") -> Plan:
        """Plan and execute a command, and assert that the result matches the plan."""
        plan = await self.plan(words, pattern)
        assert isinstance(plan, Plan), f"{words}: {plan}"
        before = self.tree()
        outcome = await self.run(plan)
        assert (outcome.error, outcome.failures) == ("", {}), words
        self.assert_sound(self.planned(before, plan))
        return plan

    def planned(self, before: str, plan: Plan) -> str:
        """Return the tree that results from applying ``plan`` to the tree ``before``."""
        sources = dict(link.split(">") for link in before.split())
        for step in plan.steps:
            assert step.kind in _MOVES, step
            sources[self._names[step.instance]] = self._names[step.source]
        return " ".join(f"{name}>{sources[name]}" for name in NAMES if name in sources)

    def stop_receiver(self, server: MySQLServer) -> None:
        server.execute(f"STOP {'SLAVE' if self.mariadb else 'REPLICA'} IO_THREAD")

    # Server state

    def channel(self, name: str) -> dict[str, object]:
        rows = self.servers[name].query("SHOW SLAVE STATUS" if self.mariadb else "SHOW REPLICA STATUS")
        return modern_columns(rows[0]) if rows else {}

    def tree(self) -> str:
        """Return the current tree, as the running servers report it."""
        sources = {name: self.channel(name) for name, server in self.servers.items() if server.is_running}
        by_port = {server.port: name for name, server in self.servers.items()}
        return " ".join(
            f"{name}>{by_port[int(str(channel['Source_Port']))]}"
            for name, channel in sources.items()
            if channel
        )

    def replicates(self, name: str) -> bool:
        channel = self.channel(name)
        return (channel["Replica_IO_Running"], channel["Replica_SQL_Running"]) == ("Yes", "Yes")

    def assert_sound(self, tree: str = "") -> None:
        """Assert that only the master is writable, and that a new write replicates to all running servers."""
        assert not tree or self.tree() == tree
        master = self.harness.master
        assert self.harness.writable() == [master]
        for name, _, _ in (link.partition(">") for link in self.tree().split()):
            wait_until(lambda name=name: self.replicates(name), describe=lambda name=name: self.channel(name))
        master.execute(f"INSERT INTO app.t VALUES ({next(_ROWS)})")
        rows = self.harness.rows(master)
        for server in self.harness.topology.servers:
            if server.is_running:
                wait_until(lambda server=server: self._rows(server) == rows, 10, f"rows of {server}")

    def _rows(self, server: MySQLServer) -> set[int]:
        with suppress(pymysql.MySQLError):  # the table may not have replicated yet
            return self.harness.rows(server)
        return set()
