"""The Leader dies while a deposed master rejoins. The next Leader completes the rejoin or rolls it back.

The old master never accepts writes, and in the end it replicates from the new master.
"""

from __future__ import annotations

import asyncio
import json
import pickle
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from services.host.times import utc_now
from services.model.records.recoveries import MASTER_RECOVERY, AnalysisEntry, DeposedMaster, Recovery
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from services.store.clusters import StoredCluster
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store
from tests.support.changes.leader_process import CLUSTER, LeaderOptions
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.folders import short_directory
from tests.support.mysql.server_state import replicates_from
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

_ROWS = count(1)
_WRITES = 6
"""The store writes of an uninterrupted rejoin: request, each stage's intents, last outcomes, and end."""


@dataclass
class RejoinScenario:
    """A cluster in which ``new`` has replaced ``old``, which has come back as a writable master."""

    harness: RecoveryHarness
    old: MySQLServer
    new: MySQLServer
    order: LeaderOptions
    folder: Path

    def reset_old_master(self) -> None:
        """Make the old master a writable standalone server again, as it is when it comes back."""
        flavour = self.harness.topology.flavour
        is_mariadb = flavour.name == "mariadb"
        stop = "STOP SLAVE" if is_mariadb else "STOP REPLICA"
        forget = "RESET SLAVE ALL" if is_mariadb else "RESET REPLICA ALL"
        self.old.execute(
            stop,
            forget,
            "SET GLOBAL read_only = 0",
            f"SET GLOBAL {flavour.semi_sync_source.replace('-', '_')} = ON",
            *(["SET GLOBAL gtid_slave_pos = ''"] if is_mariadb else []),
        )

    def run_leader(self, ends_at: str = "", when: str = "before") -> tuple[int, dict[str, Any]]:
        """Run a Leader process until it exits, and return its exit code and its report."""
        file = self.folder / "order"
        file.write_bytes(pickle.dumps(replace(self.order, ends_at=ends_at, when=when)))
        done = subprocess.run(
            [sys.executable, "-m", "tests.support.changes.leader_process", str(file)],
            capture_output=True,
            text=True,
            cwd=ROOT,
            timeout=60,
            check=False,
        )
        assert done.returncode in (0, -signal.SIGKILL), done.stderr
        return done.returncode, json.loads(done.stdout.splitlines()[-1]) if done.stdout else {}

    def assert_rejoined(self, report: dict[str, Any]) -> None:
        assert (report["error"], report["open_recoveries"]) == ("", 0), report
        assert replicates_from(self.old, self.new), report
        assert self.harness.writable() == [self.new]
        row = next(_ROWS)
        self.new.execute(f"INSERT INTO app.t VALUES ({row})")
        wait_until(lambda: row in self.harness.rows(self.old), 10, "the new master's writes arrive")


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    topology = MySQLTopology(
        program, short_directory(), TopologySpec(semi_sync="lossless", replicas=2), die_with_parent=True
    )
    try:
        topology.start().master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
        yield topology
    finally:
        topology.stop()


@pytest.fixture
def scenario(topology: MySQLTopology, tmp_path: Path) -> RejoinScenario:
    harness = RecoveryHarness(topology)
    new, old = topology.master, topology.replicas[0]
    wait_until(lambda: all(map(harness.has_table, topology.servers)))
    asyncio.run(harness.poll_all())
    account = topology.accounts.replication
    order = LeaderOptions(
        database=tmp_path / "orchestray.db",
        login=login_of(topology),
        failed=old.key,
        seen=tuple(harness.seen.values()),
        rejoins=True,
        settings=(
            ("ReplicationCredentialsQuery", f"SELECT '{account.user}' AS u, '{account.password}' AS p"),
        ),
    )

    async def depose() -> None:
        store = await Store.open(order.database)
        await store.clusters.create(StoredCluster(id=CLUSTER, master_key=old.key))
        found = AnalysisEntry(
            analyzed_instance_key=old.key, analysis="DeadMaster", cluster_name="", cluster_id=CLUSTER
        )
        recovery = Recovery(
            uid="1:before", analysis_entry=found, recovery_start_timestamp=utc_now(), term=0,
            type=MASTER_RECOVERY, recovery_type="MasterRecoveryGTID",
        )  # fmt: skip
        await store.recoveries.begin(recovery, automatic=True)
        outcome = RecoveryOutcome(is_successful=True, successor_key=new.key)
        await store.recoveries.resolve(recovery.uid, outcome, at=utc_now(), term=0, block_seconds=0.0)
        deposed = DeposedMaster(
            cluster_id=CLUSTER, key=old.key, deposed_at=utc_now(), until=utc_now(), term=0,
            recovery_uid=recovery.uid, executed_gtid_set=harness.seen[old.key].executed,
        )  # fmt: skip
        await store.clusters.promote(
            CLUSTER, master=new.key, at=utc_now(), term=0, deposed=deposed, expected=old.key
        )
        await store.close()

    asyncio.run(depose())
    return RejoinScenario(harness, old, new, order, tmp_path)


def _assert_rejoins_after_crash(
    scenario: RejoinScenario, ends_at: str, when: str, *, restarts: bool = False
) -> None:
    scenario.reset_old_master()
    code, _ = scenario.run_leader(ends_at, when)
    assert code == -signal.SIGKILL, f"it never came to {ends_at}"
    assert scenario.harness.writable() == [scenario.new]
    if restarts:
        scenario.old.options.pop(
            scenario.harness.topology.flavour.read_only, None
        )  # it was configured as a master
        scenario.old.restart()
    _, report = scenario.run_leader()
    (state,) = [line for line in report["messages"] if line.startswith("taken up: ")]
    print(ends_at, when, state)
    assert "read-only" in state
    scenario.assert_rejoined(report)


@pytest.mark.long
def test_rejoin_survives_a_leader_crash_around_the_change_source_statement(scenario: RejoinScenario) -> None:
    for when in ("before", "after"):
        _assert_rejoins_after_crash(scenario, "statement:CHANGE ", when)
    _assert_rejoins_after_crash(scenario, "statement:CHANGE ", "before", restarts=True)


@pytest.mark.long
def test_rejoin_survives_a_leader_crash_before_and_after_every_store_write(scenario: RejoinScenario) -> None:
    for number in range(_WRITES, 0, -1):
        for when in ("before", "after"):
            _assert_rejoins_after_crash(scenario, f"write:{number}", when)
