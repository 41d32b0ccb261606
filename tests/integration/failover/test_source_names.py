"""Replicas that know their source by another name than orchestray, on real servers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from services.changes.executor import Executor
from services.model.keys import InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_world import Shared, World, follows
from tests.support.mysql.servers import wait_until

NAME = "localhost"
ELSEWHERE = "127.0.0.77"
"""Nobody listens there."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[Shared]:
    shared = Shared(mysqld, TopologySpec(replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
async def world(shared: Shared) -> World:
    """Its replicas know the master as localhost, here it is 127.0.0.1."""
    world = World(shared.topology())
    world.create_table()
    for replica in world.replicas:
        _point(replica, NAME)
    wait_until(lambda: all(follows(replica, world.master) for replica in world.replicas))
    await world.look()
    world.register(world.master, also_known_as=(InstanceKey(NAME, world.master.port),))
    for replica in world.replicas:
        assert world.seen[replica.key].source_host == NAME
        world.register(replica, master_key=world.master.key)  # as the inventory resolves it
    return world


def _point(server: MySQLServer, host: str) -> None:
    server.execute("STOP REPLICA", f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}'", "START REPLICA")


def _channel(server: MySQLServer) -> dict[str, Any]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return row


async def test_their_master_is_recovered(world: World) -> None:
    world.write(1, 2)
    for replica in world.replicas:  # nothing acknowledges here
        wait_until(lambda replica=replica: world.rows(replica) == {1, 2})
    world.master.kill()
    outcome = await world.recover()
    promoted = world.assert_sound(outcome, rows=(1, 2))
    (other,) = (server for server in world.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == promoted.host


async def test_an_abort_gives_back_the_name_that_was_there(world: World) -> None:
    replica, other = world.replicas
    before = world.seen[replica.key]
    _point(replica, "127.0.0.1")
    step = Step(number=1, stage=1, kind=StepKind.COVER, instance=replica.key, source=other.key)
    env = world.environment()
    try:
        env.state.before[before.key] = before
        assert await Executor(env).roll_back([step]) == {}
    finally:
        await env.sessions.close()
    assert (_channel(replica)["Source_Host"], _channel(replica)["Source_Port"]) == (NAME, world.master.port)


# register-hostname-unresolve


async def test_replicas_are_given_the_name_that_is_registered_for_the_promoted_host(world: World) -> None:
    for replica in world.replicas:
        world.register(replica, unresolved_hostname=NAME)
    world.master.kill()
    promoted = world.assert_sound(await world.recover())
    (other,) = (server for server in world.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == NAME


async def test_a_registered_name_that_does_not_lead_there_costs_nobody(world: World) -> None:
    """They get the name by which the new master is reached, and the audit says how to remove the other."""
    for replica in world.replicas:
        world.register(replica, unresolved_hostname=ELSEWHERE)
    world.master.kill()
    promoted = world.assert_sound(await world.recover())
    (other,) = (server for server in world.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == promoted.host
    assert any(
        f"the registered name {ELSEWHERE}:{promoted.port} is unreachable" in line
        and f"deregister-hostname-unresolve -i {promoted.key}" in line
        for line in world.journal.said
    )
