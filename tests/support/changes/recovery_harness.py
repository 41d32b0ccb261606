"""Run recoveries on real servers, without a coordinator or a store.

The journal is kept in memory, and lets a test intervene just before a chosen entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import Any

from services.changes.environment import Environment
from services.changes.failover.failover_run import DeadMasterRecovery
from services.changes.results import ChangeResult
from services.changes.sessions import Sessions
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalPhase
from services.model.topology.merging import merge
from services.mysql.connection import Login
from services.mysql.polling.poll import PolledServer
from services.planning.eligibility import PromotionPolicy
from services.planning.frozen_cluster import indirect_replicas
from services.planning.step_kinds import StepKind
from services.planning.timing import Timing
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.support.changes.fakes import FakeLease, MemoryCluster, MemoryJournal
from tests.support.mysql.reusable_topology import (
    in_parallel,
)
from tests.support.mysql.server_state import (
    replicates_from,
    state_of,
)
from tests.support.waiting import MARGIN, wait_until

# A healthy server must not count as silent because other tests keep the machine busy.
TIMING = Timing(no_progress=1.0, reconnect=2.0, statement=3.0)
"""Recoveries give up on a stalled applier after 1 s, so that no test waits for the default of 10 s."""


def login_of(topology: MySQLTopology) -> Login:
    account = topology.accounts.orchestray
    return Login(account.user, account.password)


@dataclass
class RecoveryHarness:
    """Runs recoveries on a real topology, and holds the last polled state and the journal."""

    topology: MySQLTopology
    timing: Timing = TIMING
    detach_lost: bool = False
    seen: dict[InstanceKey, Instance] = field(default_factory=dict)
    journal: MemoryJournal = field(default_factory=MemoryJournal)
    lease: FakeLease = field(default_factory=FakeLease)
    deposed: list[tuple[InstanceKey, InstanceKey]] = field(default_factory=list)

    @property
    def master(self) -> MySQLServer:
        return self.topology.master

    @property
    def replicas(self) -> tuple[MySQLServer, ...]:
        return self.topology.replicas

    def server(self, key: InstanceKey) -> MySQLServer:
        return self.topology.server(key)

    # Client actions

    def create_table(self) -> None:
        self.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
        wait_until(lambda: all(self.has_table(server) for server in self.topology.servers))

    @staticmethod
    def has_table(server: MySQLServer) -> bool:
        known = "SELECT 1 FROM information_schema.tables WHERE table_schema = 'app' AND table_name = 't'"
        return bool(server.query(known))

    def write(self, *rows: int) -> None:
        """Insert the rows on the master, and return once it has acknowledged them all."""
        self.master.execute(*(f"INSERT INTO app.t VALUES ({row})" for row in rows))

    @staticmethod
    def rows(server: MySQLServer) -> set[int]:
        return {row["id"] for row in server.query("SELECT id FROM app.t")}

    def stop_appliers(self, *servers: MySQLServer) -> None:
        in_parallel(lambda server: server.execute("STOP REPLICA SQL_THREAD"), servers or self.replicas)

    @staticmethod
    def block_applier(server: MySQLServer, lock: str = "LOCK TABLES app.t READ") -> ExitStack:
        """Block the server's running SQL thread with a lock until the returned stack is closed."""
        held = ExitStack()
        held.enter_context(server.root()).query(lock)
        return held

    def lag_until_drained(self, server: MySQLServer) -> None:
        """Keep the server's transactions in its relay log until a recovery begins to drain it."""
        held = self.block_applier(server)

        async def release() -> None:
            held.close()

        self.journal.at(StepKind.DRAIN, JournalPhase.INTENT, release)

    def replicate_only_to(self, chosen: MySQLServer) -> None:
        """Stop the IO thread of every replica except ``chosen``."""
        others = [server for server in self.replicas if server is not chosen]
        in_parallel(lambda server: server.execute("STOP REPLICA IO_THREAD"), others)

    # Polling

    async def poll_all(self) -> None:
        """Poll every running server. A stopped server keeps its last polled state."""
        for server in self.topology.servers:
            if server.is_running:
                self.seen[server.key] = await self.poll(server)

    async def poll(self, server: MySQLServer) -> Instance:
        polled = await PolledServer.connect(server.key, login_of(self.topology), timeout=2 * MARGIN)
        try:
            instance = await polled.poll(timeout=2 * MARGIN)
        finally:
            await polled.connection.close()
        observation = Observation(key=server.key, outcome=CheckOutcome.OK, instance=instance)
        known = self.seen.get(server.key)
        return replace(
            merge(known, observation, now=100.0, utc="2026-11-23T08:00:00Z"), is_last_check_valid=True
        )

    def register(self, server: MySQLServer, **registrations: Any) -> None:
        self.seen[server.key] = replace(self.seen[server.key], **registrations)

    # Recoveries

    def environment(self, lease: FakeLease | None = None) -> Environment:
        lease = lease or self.lease
        login = login_of(self.topology)

        return Environment(
            recovery_uid="1:test",
            lease=lease,
            sessions=Sessions(login, lease, self.timing),
            login=login,
            journal=self.journal,
            utc_now=lambda: "2026-11-23T08:00:00Z",
            cluster=MemoryCluster(self.deposed),
            timing=self.timing,
            detach_lost=self.detach_lost,
        )

    async def recover(
        self, policy: PromotionPolicy | None = None, *, patience_seconds: float = 60
    ) -> ChangeResult:
        """Run a recovery of the master, from the last polled state of all servers."""
        failed = self.seen[self.master.key]
        replicas = [instance for instance in self.seen.values() if instance.master_key == self.master.key]
        env = self.environment()
        try:
            work = DeadMasterRecovery(env, "c", self.master.key)
            below = indirect_replicas(failed, self.seen.values())
            running = work.run(failed, replicas, policy or PromotionPolicy(), below=below)
            return await asyncio.wait_for(running, patience_seconds)
        finally:
            await env.sessions.close()

    async def resume(self, lease: FakeLease, *, is_forced: bool = False) -> ChangeResult:
        """Resume the recovery from the journal, as the leader of a later term does."""
        env = self.environment(lease)
        try:
            work = DeadMasterRecovery(env, "c", self.master.key, forced=lambda: NO_KEY if is_forced else None)
            return await asyncio.wait_for(work.resume(list(self.journal.entries)), 60)
        finally:
            await env.sessions.close()

    # Server state

    def state(self, *servers: MySQLServer) -> dict[str, dict[str, object]]:
        """Return all state that a recovery might change, by name, for the given or all running servers."""
        chosen = servers or tuple(server for server in self.topology.servers if server.is_running)
        return {server.name: state_of(server) for server in chosen}

    def writable(self) -> list[MySQLServer]:
        return [
            server
            for server in self.topology.servers
            if server.is_running and server.variable("read_only") == "0"
        ]

    def assert_sound(
        self,
        outcome: ChangeResult,
        *,
        rows: Iterable[int] = (),
        lost: Iterable[MySQLServer] = (),
        stopped: Iterable[MySQLServer] = (),
        patience_seconds: float = 10,
    ) -> MySQLServer:
        """Assert that the recovery succeeded, and return the new master.

        It must be the only writable server, the source of all replicas that are not lost, and miss no row.
        """
        lost_keys = {server.key for server in lost}
        assert set(outcome.failures) == lost_keys, outcome
        assert outcome.has_successor, "; ".join(outcome.errors)
        promoted = self.server(outcome.successor)
        assert self.writable() == [promoted]
        assert promoted.query("SHOW REPLICA STATUS") == []
        left = lost_keys | {promoted.key}
        others = [server for server in self.replicas if server.key not in left]
        for server in stopped:
            if server is not promoted:
                assert state_of(server)["applies"] == "No", f"the SQL thread of {server} was started"
                server.execute("START REPLICA SQL_THREAD")
        for server in others:
            wait_until(lambda server=server: replicates_from(server, promoted), describe=f"{server} follows")
        if rows:
            promoted.execute("INSERT INTO app.t VALUES (4711)")  # it accepts writes, semi-sync included
            expected = {*rows, 4711}
            assert self.rows(promoted) == expected
            for server in others:
                wait_until(
                    lambda server=server: self.rows(server) == expected, patience_seconds, f"rows of {server}"
                )
        return promoted
