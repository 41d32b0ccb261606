"""The step that makes a replica acknowledge what it has already received."""

import asyncio

import pytest

from services.changes.operation_run import OperationRun
from services.planning.operations.control_subject import step
from services.planning.plan import Plan, in_sequence
from services.planning.step_kinds import StepKind
from tests.support.changes.recovery_world import World
from tests.support.mysql.servers import wait_until, wait_until_async

pytestmark = pytest.mark.long


async def running_and_gtid_state(world):
    await world.look()
    replica = world.seen[world.replicas[0].key]
    return replica.replication_running, replica.using_oracle_gtid or replica.using_mariadb_gtid


async def release_commits(world):
    replica, env = world.seen[world.replicas[0].key], world.environment()
    steps = in_sequence([step(replica, StepKind.ACKNOWLEDGE_RECEIVED, "release", source=world.master.key)])
    try:
        await env.sessions.prepare([replica])
        return await OperationRun(env).run(
            Plan(name="release-commits", subject=world.master.key, steps=steps), [replica]
        )
    finally:
        await env.sessions.close()


async def test_a_blocked_applier_keeps_the_replica_receiving_and_a_retry_restores_gtid(make_each_topology):
    world = World(make_each_topology(replicas=1))
    (replica,) = world.replicas
    world.create_table()
    await world.look()

    async def is_by_position():
        return await running_and_gtid_state(world) == (True, False)

    with replica.root() as lock:
        lock.query("LOCK TABLES app.t READ")
        releasing = asyncio.ensure_future(release_commits(world))
        await wait_until_async(is_by_position)
        await asyncio.to_thread(world.write, 1)
        assert "has not applied its relay log within" in (await releasing).error
        assert await is_by_position()

    assert not (await release_commits(world)).error
    assert await running_and_gtid_state(world) == (True, True)
    world.write(2)
    wait_until(lambda: world.rows(replica) == {1, 2})
