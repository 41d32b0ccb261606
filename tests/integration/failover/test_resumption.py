"""If the leader dies at any point of a recovery, the next term completes it or rolls it back.

In every case, exactly one server ends up writable, every reachable replica replicates from it, no
acknowledged transaction is lost, and no recovery is left open.
"""

from __future__ import annotations

import asyncio
import json
import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.host.times import utc_now
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from services.store.clusters import StoredCluster
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.integration.failover.coordinator_node import leader_options
from tests.integration.failover.leader_scenario import ROWS, LeaderScenario
from tests.support.changes.leader_process import CLUSTER
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.waiting import wait_until

_WRITES = 11
"""The number of store writes in a normal recovery: one before each of its six stages, and one each for the
cluster identity, the removed channel, the last outcomes, the explanation and the end.
"""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless", replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
def scenario(shared: ReusableTopology, tmp_path: Path) -> LeaderScenario:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    harness.stop_appliers()
    harness.write(*ROWS)
    asyncio.run(harness.poll_all())
    harness.master.kill()
    order = leader_options(harness, tmp_path)

    async def record_cluster() -> None:
        store = await Store.open(order.database)
        await store.clusters.create(StoredCluster(id=CLUSTER, master_key=order.failed))
        await store.close()

    asyncio.run(record_cluster())
    return LeaderScenario(harness, order, tmp_path)


def _kill_leader_and_resume(scenario: LeaderScenario, ends_at: str, when: str) -> dict[str, Any]:
    code, _ = scenario.run(ends_at=ends_at, when=when)
    assert code == -signal.SIGKILL, f"it never came to {ends_at}"
    _, report = scenario.run()
    assert report["error"] == ""
    assert report["open_recoveries"] == 0
    assert report["term"] == 2
    promoted = scenario.assert_sound()
    assert report["master"] == str(promoted.key)
    return report


@pytest.mark.long
def test_an_uninterrupted_recovery_makes_no_more_writes_than_these_tests_cover(
    scenario: LeaderScenario,
) -> None:
    code, report = scenario.run(ends_at=f"write:{_WRITES + 1}")
    assert (code, report["error"]) == (0, "")
    scenario.assert_sound()
    _, idle = scenario.run()  # a second leader finds nothing to do
    assert idle["master"] == report["master"]
    assert idle["messages"] == []


@pytest.mark.essential_cases("writable, not journalled yet")
@pytest.mark.parametrize(
    ("ends_at", "when"),
    [
        pytest.param("write:1", "before", id="registered, nothing done", marks=pytest.mark.long),
        pytest.param("write:1", "after", id="before the freeze", marks=pytest.mark.long),
        pytest.param("statement:STOP REPLICA IO_THREAD", "after", id="in the freeze", marks=pytest.mark.long),
        pytest.param(
            "statement:START REPLICA SQL_THREAD", "after", id="while it drains", marks=pytest.mark.long
        ),
        pytest.param(
            "statement:SET GLOBAL read_only", "before", id="before writable", marks=pytest.mark.long
        ),
        pytest.param("statement:SET GLOBAL read_only", "after", id="writable, not journalled yet"),
        pytest.param(
            "statement:CHANGE REPLICATION SOURCE", "after", id="in a re-pointing", marks=pytest.mark.long
        ),
    ],
)
def test_the_next_leader_finishes_a_recovery_interrupted_in_any_stage(
    scenario: LeaderScenario, ends_at: str, when: str
) -> None:
    _kill_leader_and_resume(scenario, ends_at, when)


@pytest.mark.long
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("number", range(1, _WRITES + 1))
def test_a_recovery_survives_leader_death_before_and_after_every_store_write(
    scenario: LeaderScenario, number: int, when: str
) -> None:
    if (number, when) == (_WRITES, "after"):  # the recovery had ended, so there is nothing to resume
        code, _ = scenario.run(ends_at=f"write:{number}", when=when)
        assert code == -signal.SIGKILL
        scenario.assert_sound()
        return
    _kill_leader_and_resume(scenario, f"write:{number}", when)


@pytest.mark.long
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize(
    "statement",
    [
        "STOP REPLICA IO_THREAD",
        "START REPLICA SQL_THREAD",
        "SET GLOBAL rpl_semi_sync_source",
        "SET GLOBAL read_only",
        "CHANGE REPLICATION SOURCE",
        "START REPLICA",
        "RESET REPLICA ALL",
    ],
)
def test_a_recovery_survives_leader_death_before_and_after_every_kind_of_statement(
    scenario: LeaderScenario, statement: str, when: str
) -> None:
    _kill_leader_and_resume(scenario, f"statement:{statement}", when)


@pytest.mark.long
def test_a_recovery_survives_two_leader_deaths(scenario: LeaderScenario) -> None:
    """The second leader dies while it rolls back the first one's changes. The third completes the work."""
    code, _ = scenario.run(ends_at="statement:SET GLOBAL read_only", when="before")
    assert code == -signal.SIGKILL
    code, _ = scenario.run(ends_at="statement:START REPLICA IO_THREAD", when="after")
    assert code == -signal.SIGKILL
    _, report = scenario.run()
    assert (report["error"], report["term"]) == ("", 3)
    scenario.assert_sound()


@pytest.mark.long
def test_a_lost_replica_is_still_reported_after_the_recovery_is_resumed(scenario: LeaderScenario) -> None:
    """The leader dies just after it has made the candidate writable."""
    harness = scenario.harness
    gone = harness.replicas[-1]
    master = harness.seen[scenario.order.failed]  # without semi-sync, a dead replica is skipped
    others = [instance for instance in scenario.order.seen if instance is not master]
    seen = (replace(master, semi_sync_master_enabled=False), *others)
    gone.kill()
    code, _ = scenario.run(seen=seen, ends_at="statement:SET GLOBAL read_only", when="after")
    assert code == -signal.SIGKILL
    _, report = scenario.run(seen=seen)
    assert report["error"] == ""
    (recovery,), _, said = scenario.store()
    assert recovery.lost_replicas == (gone.key,)
    assert any(f"{gone.key} is lost" in line for line in said)


@pytest.mark.long
def test_a_paused_leader_changes_nothing_after_another_has_completed_the_recovery(
    scenario: LeaderScenario,
) -> None:
    """It gets SIGSTOP just before it makes the candidate writable, and SIGCONT after its lease expired."""
    with scenario.start(
        node_id="paused", ends_at="statement:SET GLOBAL read_only", when="before", ending=signal.SIGSTOP
    ) as paused:
        try:
            status = Path(f"/proc/{paused.pid}/status")
            wait_until(lambda: "T (stopped)" in status.read_text(), 20, "the leader stops itself")
            _, report = scenario.run(node_id="other")
            assert (report["error"], report["term"]) == ("", 2)
            promoted = scenario.assert_sound()
            paused.send_signal(signal.SIGCONT)
            out, err = paused.communicate(timeout=30)
        finally:
            paused.kill()
    assert paused.returncode in (0, 1), err
    if out:
        assert json.loads(out.splitlines()[-1])["master"] == str(promoted.key)
    assert scenario.harness.writable() == [promoted]
    recoveries, _, _ = scenario.store()
    assert len([recovery for recovery in recoveries if recovery.is_successful]) == 1
    _assert_journal_terms_never_decrease(scenario)


def _assert_journal_terms_never_decrease(scenario: LeaderScenario) -> None:
    async def terms() -> list[list[int]]:
        store = await Store.open(scenario.order.database, read_only=True)
        recoveries = await store.recoveries.page(RecoveryFilter(), now=utc_now())
        found = [await store.journal.entries(recovery.uid) for recovery in recoveries]
        await store.close()
        return [[entry.term for entry in entries] for entries in found]

    for recovery_terms in asyncio.run(terms()):
        assert recovery_terms == sorted(recovery_terms), "an earlier term wrote after a later one"
