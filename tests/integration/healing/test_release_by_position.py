"""The step that makes a replica acknowledge what it has already received."""

import asyncio

import pytest

from services.changes.operation_run import OperationRun
from services.planning.control_subject import step
from services.planning.plan import Plan, in_sequence
from services.planning.step_kinds import StepKind
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long


async def running_and_gtid_state(harness):
    await harness.poll_all()
    replica = harness.seen[harness.replicas[0].key]
    return replica.replication_running, replica.using_oracle_gtid or replica.using_mariadb_gtid


async def release_commits(harness):
    replica, env = harness.seen[harness.replicas[0].key], harness.environment()
    steps = in_sequence([step(replica, StepKind.ACKNOWLEDGE_RECEIVED, "release", source=harness.master.key)])
    try:
        await env.sessions.prepare([replica])
        return await OperationRun(env).run(
            Plan(name="release-commits", subject=harness.master.key, steps=steps), [replica]
        )
    finally:
        await env.sessions.close()


async def test_a_blocked_applier_keeps_the_replica_receiving_and_a_retry_restores_gtid(make_each_topology):
    harness = RecoveryHarness(make_each_topology(replicas=1))
    (replica,) = harness.replicas
    harness.create_table()
    await harness.poll_all()

    async def is_by_position():
        return await running_and_gtid_state(harness) == (True, False)

    with replica.root() as lock:
        lock.query("LOCK TABLES app.t READ")
        releasing = asyncio.ensure_future(release_commits(harness))
        await wait_until_async(is_by_position)
        await asyncio.to_thread(harness.write, 1)
        assert "has not applied its relay log within" in (await releasing).error
        assert await is_by_position()

    assert not (await release_commits(harness)).error
    assert await running_and_gtid_state(harness) == (True, True)
    harness.write(2)
    wait_until(lambda: harness.rows(replica) == {1, 2})
