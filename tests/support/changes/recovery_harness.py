"""Run recoveries on real servers, and reset a topology between tests.

The journal is kept in memory, and lets a test intervene just before a chosen entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from typing import Any

import pymysql

from services.changes.environment import Environment
from services.changes.failover.dead_master import DeadMasterRecovery
from services.changes.results import ChangeResult
from services.changes.sessions import Sessions
from services.model.gtid import GtidSet
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.model.topology.merging import merge
from services.mysql.connection import Login
from services.mysql.dialect import modern_columns
from services.mysql.poll import PolledServer
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.frozen_cluster import indirect_replicas
from services.planning.step_kinds import StepKind
from services.planning.timing import Timing
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.memory_cluster import MemoryCluster
from tests.support.mysql.servers import server_directory, wait_until

__all__ = ["FakeMandate", "MemoryJournal", "RecoveryHarness", "ReusableTopology", "in_parallel", "login_of"]

Hook = Callable[[], Awaitable[None]]
# A healthy server must not count as silent because other tests keep the machine busy.
TIMING = Timing(no_progress=1.0, dial=2.0, statement=3.0)
"""Recoveries give up on a stalled applier after 1 s, so that no test waits for the default of 10 s."""

_SOURCE_SETTINGS = "rpl\\_semi\\_sync\\_%"
_CLEAN = (
    "SET SESSION sql_log_bin = 0",
    "SET GLOBAL super_read_only = 0",
    "SET GLOBAL read_only = 0",
    "SET GLOBAL general_log = OFF",
    "STOP REPLICA",
    "RESET REPLICA ALL",
    "DROP DATABASE IF EXISTS app",
)


class FakeMandate:
    """A mandate to change servers, whose term and remaining time the test sets."""

    def __init__(self, term: int = 7, seconds: float = 30.0) -> None:
        self.setup = "test"
        self.term = term
        self.seconds = seconds

    holder = "test"

    def rivalled(self, where: InstanceKey) -> None:
        self.superseded(where)

    def superseded(self, where: InstanceKey) -> None:
        return

    def remaining_seconds(self) -> float:
        return self.seconds


class MemoryJournal:
    """An in-memory journal that can run a test's hook just before an entry is written."""

    def __init__(self) -> None:
        self.entries: list[JournalEntry] = []
        self.messages: list[str] = []
        self._hooks: dict[tuple[str, str], Hook] = {}

    def at(self, kind: StepKind, phase: JournalPhase, hook: Hook) -> None:
        """Run ``hook``, once, when an entry of this kind and phase is about to be written."""
        self._hooks[(kind.value, phase.value)] = hook

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        for entry in entries:
            hook = self._hooks.pop((entry.kind, entry.phase.value), None)
            if hook is not None:
                await hook()
        self.entries += entries

    async def note(self, message: str) -> None:
        self.messages.append(message)

    def order(self, kind: StepKind, phase: JournalPhase) -> int:
        """Return the index of the first entry of this kind and phase."""
        return next(
            place
            for place, entry in enumerate(self.entries)
            if (entry.kind, entry.phase) == (kind.value, phase)
        )

    def kinds(self) -> list[str]:
        return [entry.kind for entry in self.entries]


def login_of(topology: MySQLTopology) -> Login:
    account = topology.accounts.orchestray
    return Login(account.user, account.password)


def in_parallel(work: Callable[[MySQLServer], Any], servers: Iterable[MySQLServer]) -> list[Any]:
    with ThreadPoolExecutor(max_workers=8) as pool:
        return list(pool.map(work, servers))


class ReusableTopology:
    """A topology that the tests of a module share. It is reset for each test, or replaced if that fails."""

    def __init__(self, mysqld: Mysqld, spec: TopologySpec) -> None:
        self._mysqld = mysqld
        self._spec = spec
        self._topology: MySQLTopology | None = None

    def topology(self) -> MySQLTopology:
        """Return the topology in its initial state: all servers up, replicating, and with equal data."""
        if self._topology is not None:
            try:
                _reset(self._topology)
            except Exception as error:  # the last test may have left it in any state
                print(f"the topology could not be put back, making a new one: {error!r}")
                self.stop()
        if self._topology is None:
            made = MySQLTopology(self._mysqld, server_directory(), self._spec, die_with_parent=True)
            self._topology = made.start()
        return self._topology

    def stop(self) -> None:
        if self._topology is not None:
            self._topology.stop()
            self._topology = None


def _reset(topology: MySQLTopology) -> None:
    for server in topology.servers:
        if server.is_running:
            server.resume()
    in_parallel(lambda server: None if server.is_running else server.start(), topology.servers)
    in_parallel(lambda server: _clean(server, is_master=server is topology.master), topology.servers)
    in_parallel(lambda server: server.execute("RESET BINARY LOGS AND GTIDS"), topology.servers)
    for replica, source in topology.links():
        topology._replicate(replica, source)
    topology._await_replication()


def _clean(server: MySQLServer, *, is_master: bool) -> None:
    for statement in _kill_statements(server):
        with suppress(pymysql.MySQLError):  # the connection may be gone already
            server.execute(statement)
    server.execute(*_CLEAN)
    plugins = {row["Name"] for row in server.query("SHOW PLUGINS")}
    if "semisync_source.so" in (server.options.get("plugin-load-add") or ""):
        if "rpl_semi_sync_source" not in plugins:
            server.execute("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
        server.execute(
            "SET GLOBAL rpl_semi_sync_source_timeout = 18446744073709551615",
            "SET GLOBAL rpl_semi_sync_source_wait_point = AFTER_SYNC",
            "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 1",
            "SET GLOBAL rpl_semi_sync_source_wait_no_replica = ON",
            "SET GLOBAL rpl_semi_sync_source_enabled = OFF",
            f"SET GLOBAL rpl_semi_sync_source_enabled = {'ON' if is_master else 'OFF'}",
            "SET GLOBAL rpl_semi_sync_replica_enabled = ON",
        )


def _kill_statements(server: MySQLServer) -> list[str]:
    """Return a KILL for every other connection. Old dump threads would count as semi-sync clients."""
    rows = server.query(
        "SELECT ID AS id FROM information_schema.processlist WHERE ID <> CONNECTION_ID() "
        "AND USER NOT IN ('system user', 'event_scheduler')"
    )
    return [f"KILL {row['id']}" for row in rows]


@dataclass
class RecoveryHarness:
    """Runs recoveries on a real topology, and holds the last polled state and the journal."""

    topology: MySQLTopology
    timing: Timing = TIMING
    detach_lost: bool = False
    seen: dict[InstanceKey, Instance] = field(default_factory=dict)
    journal: MemoryJournal = field(default_factory=MemoryJournal)
    mandate: FakeMandate = field(default_factory=FakeMandate)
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
        polled = await PolledServer.connect(server.key, login_of(self.topology), timeout=2)
        try:
            instance = await polled.poll(timeout=2)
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

    def environment(self, mandate: FakeMandate | None = None) -> Environment:
        mandate = mandate or self.mandate
        login = login_of(self.topology)

        return Environment(
            recovery_uid="1:test",
            mandate=mandate,
            sessions=Sessions(login, mandate, self.timing),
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

    async def resume(self, mandate: FakeMandate, *, is_forced: bool = False) -> ChangeResult:
        """Resume the recovery from the journal, as the leader of a later term does."""
        env = self.environment(mandate)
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


def state_of(server: MySQLServer) -> dict[str, object]:
    channel = modern_columns((server.query("SHOW REPLICA STATUS") or [{}])[0])
    variables = server.query(f"SHOW GLOBAL VARIABLES LIKE '{_SOURCE_SETTINGS}'")
    return {
        "read_only": server.variable("read_only"),
        "super_read_only": server.query("SHOW GLOBAL VARIABLES LIKE 'super_read_only'"),
        "source": (channel.get("Source_Host"), channel.get("Source_Port"), channel.get("Auto_Position")),
        "by_gtid": channel.get("Using_Gtid"),  # MariaDB
        "receives": channel.get("Replica_IO_Running") in ("Yes", "Connecting", "Preparing"),
        "applies": channel.get("Replica_SQL_Running"),
        **{row["Variable_name"]: row["Value"] for row in variables},
    }


def replicates_from(server: MySQLServer, source: MySQLServer) -> bool:
    channels = [modern_columns(row) for row in server.query("SHOW REPLICA STATUS")]
    return [(c["Source_Port"], c["Replica_IO_Running"], c["Replica_SQL_Running"]) for c in channels] == [
        (source.port, "Yes", "Yes")
    ]


def has_executed(server: MySQLServer, executed: str) -> bool:
    return GtidSet.parse(server.variable("gtid_executed")) >= GtidSet.parse(executed)


def is_reachable(server: MySQLServer) -> bool:
    try:
        server.query("SELECT 1", timeout_seconds=1)
    except (pymysql.MySQLError, OSError):
        return False
    return True
