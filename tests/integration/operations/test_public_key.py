"""A channel with caching_sha2_password, and neither TLS nor a key, follows a source with a cold cache."""

import asyncio

import pytest

from tests.support.changes.operation_runner import operation_runner
from tests.support.mysql.replica_setup import channel
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

_REPORT = "GET_SOURCE_PUBLIC_KEY = 1"


@pytest.fixture
def topology(make_topology):
    """Provide two replicas that can log in only because the master has cached their password."""
    topology = make_topology(replicas=2)
    for replica in topology.replicas:
        replica.execute(
            "STOP REPLICA IO_THREAD",
            "CHANGE REPLICATION SOURCE TO SOURCE_SSL = 0, GET_SOURCE_PUBLIC_KEY = 0",
            "CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 60",
            "START REPLICA IO_THREAD",
        )
    wait_until(lambda: all(replicates_from(replica, topology.master) for replica in topology.replicas))
    return topology


def requests_key(replica):
    return bool(int(channel(replica)["Get_Source_public_key"]))


async def reports(operate, result):
    steps = await operate.node.store.journal.steps(result.recovery.uid)
    return [step.message for step in steps if _REPORT in step.message]


async def test_a_replica_follows_after_a_failover(topology, tmp_path):
    new, other = topology.replicas
    async with operation_runner(topology, tmp_path, RecoverMasterClusterFilters=[]) as operate:
        topology.master.kill()
        result = await operate("force-master-takeover", topology.master, new.key)

        assert (result.recovery.successor_key, result.recovery.lost_replicas) == (new.key, ())
        assert replicates_from(other, new)
        (report,) = await reports(operate, result)
        assert str(other.key) in report
        assert operate.node.messages_containing(f"{other.key} now requests the public key")
    new.execute("CREATE TABLE app.acknowledged (id INT PRIMARY KEY)")


@pytest.mark.long
async def test_all_servers_follow_after_a_takeover(topology, tmp_path):
    new, other = topology.replicas
    async with operation_runner(topology, tmp_path) as operate:
        result = await operate("graceful-master-takeover", topology.master, new.key)

        assert not result.failures
        assert replicates_from(other, new) and replicates_from(topology.master, new)
        assert len(await reports(operate, result)) == requests_key(other) + requests_key(topology.master)


@pytest.mark.long
async def test_a_move_requests_the_key_only_if_the_source_needs_it(topology, tmp_path):
    cold, moved = topology.replicas
    async with operation_runner(topology, tmp_path) as operate:
        result = await operate("relocate", moved, cold.key)
        assert replicates_from(moved, cold) and len(await reports(operate, result)) == 1

        await operate("relocate", moved, topology.master.key)
        result = await operate("relocate", cold, moved.key)
        assert replicates_from(cold, moved) and len(await reports(operate, result)) == 1

        cold.execute(
            "STOP REPLICA", "CHANGE REPLICATION SOURCE TO GET_SOURCE_PUBLIC_KEY = 0", "START REPLICA"
        )
        result = await operate("relocate", cold, topology.master.key)
        assert replicates_from(cold, topology.master)
        assert not requests_key(cold) and not await reports(operate, result)


@pytest.mark.long
async def test_a_replica_that_was_moved_while_stopped_can_be_started(topology, tmp_path):
    cold, moved = topology.replicas
    moved.execute("STOP REPLICA")
    async with operation_runner(topology, tmp_path) as operate:
        assert len(await reports(operate, await operate("relocate", moved, cold.key))) == 1
    moved.execute("START REPLICA")
    wait_until(lambda: replicates_from(moved, cold))


@pytest.mark.long
async def test_a_candidate_fetches_from_a_replica_that_is_ahead(topology, tmp_path):
    new, ahead = topology.replicas
    new.execute("STOP REPLICA IO_THREAD")
    await asyncio.to_thread(topology.master.execute, "CREATE TABLE app.late (id INT PRIMARY KEY)")
    async with operation_runner(topology, tmp_path, RecoverMasterClusterFilters=[]) as operate:
        topology.master.kill()
        result = await operate("force-master-takeover", topology.master, new.key)

    assert result.recovery.successor_key == new.key
    assert new.query("SHOW TABLES FROM app LIKE 'late'") and replicates_from(ahead, new)
