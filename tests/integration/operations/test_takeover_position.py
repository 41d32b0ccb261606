"""Planned takeovers without GTID, by file and position."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.model.records.recoveries import JournalPhase
from services.planning.step_kinds import StepKind
from services.sandbox.topology import TopologySpec
from tests.support.changes.moving import without_gtid
from tests.support.changes.recovery_world import World, follows
from tests.support.changes.taking_over import take_over
from tests.support.mysql.servers import Stage, wait_until
from tests.support.mysql.writing_client import writing


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def world(request: pytest.FixtureRequest) -> Iterator[World]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    stage = Stage(without_gtid(program))
    yield World(stage.topology(TopologySpec(replicas=2, semi_sync="lossless")))
    stage.clear()


@pytest.mark.long
async def test_a_takeover_by_position_is_rolled_back_on_lag_and_succeeds_on_retry(world: World) -> None:
    old, new, third = world.topology.servers

    async def hold_back() -> None:
        new.execute("STOP REPLICA SQL_THREAD")
        old.execute("CREATE DATABASE unapplied")

    with writing(world.topology.servers, world.topology.accounts.application) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        world.journal.at(StepKind.SWITCH, JournalPhase.INTENT, hold_back)
        outcome = await take_over(world, new.key)
        assert f"it has not caught up with {old.key}" in outcome.error
        assert world.writable() == [old]
        new.execute("START REPLICA SQL_THREAD")
        wait_until(lambda: follows(third, old), describe="the other replica is back where it was")
        outcome = await take_over(world, new.key)
        wait_until(lambda: len(client.acknowledged[new.port]) > 50)
    assert (outcome.error, outcome.successor, outcome.failures) == ("", new.key, {})
    assert world.writable() == [new]
    for server in (old, third):
        wait_until(lambda server=server: follows(server, new), describe=f"{server} follows")
    for server in world.topology.servers:
        wait_until(lambda server=server: not client.missing_on(server), describe=f"rows on {server}")
