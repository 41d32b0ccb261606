"""Telling a working applier from an idle or blocked one on real servers, while no position changes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator

import pytest

from services.changes.steps.applier_progress import Progress
from services.mysql.session import FencedSession
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.replica_moves import Moves, running_topology
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

NO_PROGRESS_SECONDS = 0.4
SERVERS = [
    ("mysqld", "performance-schema", "ON"),
    ("mysqld", "performance-schema", "OFF"),
    ("mariadbd", "slave-parallel-threads", "0"),
    ("mariadbd", "slave-parallel-threads", "2"),
]


@pytest.fixture(scope="module", params=SERVERS, ids=" ".join)
def servers(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program, option, value = request.param
    spec = TopologySpec(replicas=1, options={option: value})
    with running_topology(request.getfixturevalue(program), spec) as topology:
        yield topology


@pytest.fixture
def topology(servers: MySQLTopology) -> MySQLTopology:
    Moves.fresh(servers).harness.write(*range(1, 41))
    wait_until(lambda: len(RecoveryHarness.rows(servers.replicas[0])) == 40)
    return servers


async def is_stuck(topology: MySQLTopology) -> bool:
    (replica,) = topology.replicas
    session = await FencedSession.open(replica.key, login_of(topology), FakeLease())
    try:
        progress, until = Progress(session, NO_PROGRESS_SECONDS), time.monotonic() + 4 * NO_PROGRESS_SECONDS
        while time.monotonic() < until:
            if await progress.has_ended("unchanged"):
                return True
            replica.query(
                "SELECT * FROM information_schema.processlist"
                if not session.dialect.mariadb
                else "SHOW STATUS"
            )
            await asyncio.sleep(0.05)
        return False
    finally:
        await session.close()


async def test_an_idle_applier_makes_no_progress(topology: MySQLTopology) -> None:
    assert await is_stuck(topology)


@pytest.mark.parametrize(
    "lock",
    ["FLUSH TABLES WITH READ LOCK", "LOCK TABLES app.t READ", "SELECT * FROM app.t LOCK IN SHARE MODE"],
)
async def test_a_blocked_applier_makes_no_progress(topology: MySQLTopology, lock: str) -> None:
    with topology.replicas[0].root() as holder:
        holder.begin()
        holder.query(lock)
        topology.master.execute("DELETE FROM app.t")
        assert await is_stuck(topology)


async def test_a_long_transaction_counts_as_progress(topology: MySQLTopology) -> None:
    topology.master.execute(
        "SET SESSION binlog_format = STATEMENT",
        f"DELETE FROM app.t WHERE id > SLEEP(IF(@@port = {topology.master.port}, 0, 0.06))",
    )
    assert not await is_stuck(topology)


async def test_a_long_alter_table_counts_as_progress(topology: MySQLTopology) -> None:
    (replica,) = topology.replicas
    topology.master.execute("DELETE FROM app.t")
    wait_until(lambda: not RecoveryHarness.rows(replica))
    rows = ", ".join(f"({row})" for row in range(1500))  # only on the replica, so that the master is quick
    replica.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", f"INSERT INTO app.t VALUES {rows}")
    topology.master.execute(
        "ALTER TABLE app.t ADD digest CHAR(32) AS (LEFT(SHA2(REPEAT(id, 300000), 512), 32)) STORED"
    )
    assert not await is_stuck(topology)
