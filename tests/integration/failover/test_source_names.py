"""Replicas that know their source by another host name than orchestray does, on real servers."""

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
UNREACHABLE_HOST = "127.0.0.77"
"""No server listens on this address."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[Shared]:
    shared = Shared(mysqld, TopologySpec(replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
async def world(shared: Shared) -> World:
    """Return a cluster whose replicas know the master as localhost, while orchestray uses 127.0.0.1."""
    world = World(shared.topology())
    world.create_table()
    for replica in world.replicas:
        _set_source_host(replica, NAME)
    wait_until(lambda: all(follows(replica, world.master) for replica in world.replicas))
    await world.look()
    world.register(world.master, also_known_as=(InstanceKey(NAME, world.master.port),))
    for replica in world.replicas:
        assert world.seen[replica.key].source_host == NAME
        world.register(replica, master_key=world.master.key)  # as the inventory resolves it
    return world


def _set_source_host(server: MySQLServer, host: str) -> None:
    server.execute("STOP REPLICA", f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}'", "START REPLICA")


def _channel(server: MySQLServer) -> dict[str, Any]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return row


async def test_a_master_that_its_replicas_know_by_an_alias_is_recovered(world: World) -> None:
    world.write(1, 2)
    for replica in world.replicas:  # there is no semi-sync here
        wait_until(lambda replica=replica: world.rows(replica) == {1, 2})
    world.master.kill()
    outcome = await world.recover()
    promoted = world.assert_sound(outcome, rows=(1, 2))
    (other,) = (server for server in world.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == promoted.host


async def test_a_rollback_restores_the_original_source_host_name(world: World) -> None:
    replica, other = world.replicas
    before = world.seen[replica.key]
    _set_source_host(replica, "127.0.0.1")
    step = Step(number=1, stage=1, kind=StepKind.COVER, instance=replica.key, source=other.key)
    env = world.environment()
    try:
        env.state.before[before.key] = before
        assert await Executor(env).roll_back([step]) == {}
    finally:
        await env.sessions.close()
    assert (_channel(replica)["Source_Host"], _channel(replica)["Source_Port"]) == (NAME, world.master.port)


# register-hostname-unresolve


async def test_replicas_are_repointed_to_the_registered_name_of_the_promoted_host(world: World) -> None:
    for replica in world.replicas:
        world.register(replica, unresolved_hostname=NAME)
    world.master.kill()
    promoted = world.assert_sound(await world.recover())
    (other,) = (server for server in world.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == NAME


async def test_no_replica_is_lost_if_the_registered_name_is_unreachable(world: World) -> None:
    """Replicas get the name that orchestray uses, and the audit says how to deregister the other name."""
    for replica in world.replicas:
        world.register(replica, unresolved_hostname=UNREACHABLE_HOST)
    world.master.kill()
    promoted = world.assert_sound(await world.recover())
    (other,) = (server for server in world.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == promoted.host
    assert any(
        f"the registered name {UNREACHABLE_HOST}:{promoted.port} is unreachable" in line
        and f"deregister-hostname-unresolve -i {promoted.key}" in line
        for line in world.journal.said
    )
