"""Planned takeovers without GTID, by file and position."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.model.records.recoveries import JournalPhase
from services.planning.step_kinds import StepKind
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.changes.replica_moves import without_gtid
from tests.support.changes.takeovers import take_over
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage
from tests.support.mysql.writing_client import writing
from tests.support.waiting import wait_until


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def harness(request: pytest.FixtureRequest) -> Iterator[RecoveryHarness]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    stage = Stage(without_gtid(program))
    yield RecoveryHarness(stage.topology(TopologySpec(replicas=2, semi_sync="lossless")))
    stage.clear()


@pytest.mark.long
async def test_a_takeover_by_position_is_rolled_back_on_lag_and_succeeds_on_retry(
    harness: RecoveryHarness,
) -> None:
    old, new, third = harness.topology.servers

    async def hold_back() -> None:
        new.execute("STOP REPLICA SQL_THREAD")
        old.execute("CREATE DATABASE unapplied")

    with writing(harness.topology.servers, harness.topology.accounts.application) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, hold_back)
        outcome = await take_over(harness, new.key)
        assert f"it has not caught up with {old.key}" in outcome.error
        assert harness.writable() == [old]
        new.execute("START REPLICA SQL_THREAD")
        wait_until(lambda: replicates_from(third, old), describe="the other replica is back where it was")
        outcome = await take_over(harness, new.key)
        wait_until(lambda: len(client.acknowledged[new.port]) > 50)
    assert (outcome.error, outcome.successor, outcome.failures) == ("", new.key, {})
    assert harness.writable() == [new]
    for server in (old, third):
        wait_until(lambda server=server: replicates_from(server, new), describe=f"{server} follows")
    for server in harness.topology.servers:
        wait_until(lambda server=server: not client.missing_on(server), describe=f"rows on {server}")
