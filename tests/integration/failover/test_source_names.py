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
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

NAME = "localhost"
UNREACHABLE_HOST = "127.0.0.77"
"""No server listens on this address."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
async def harness(shared: ReusableTopology) -> RecoveryHarness:
    """Return a cluster whose replicas know the master as localhost, while orchestray uses 127.0.0.1."""
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    for replica in harness.replicas:
        _set_source_host(replica, NAME)
    wait_until(lambda: all(replicates_from(replica, harness.master) for replica in harness.replicas))
    await harness.poll_all()
    harness.register(harness.master, also_known_as=(InstanceKey(NAME, harness.master.port),))
    for replica in harness.replicas:
        assert harness.seen[replica.key].source_host == NAME
        harness.register(replica, master_key=harness.master.key)  # as the inventory resolves it
    return harness


def _set_source_host(server: MySQLServer, host: str) -> None:
    server.execute("STOP REPLICA", f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}'", "START REPLICA")


def _channel(server: MySQLServer) -> dict[str, Any]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return row


async def test_a_master_that_its_replicas_know_by_an_alias_is_recovered(harness: RecoveryHarness) -> None:
    harness.write(1, 2)
    for replica in harness.replicas:  # there is no semi-sync here
        wait_until(lambda replica=replica: harness.rows(replica) == {1, 2})
    harness.master.kill()
    outcome = await harness.recover()
    promoted = harness.assert_sound(outcome, rows=(1, 2))
    (other,) = (server for server in harness.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == promoted.host


async def test_a_rollback_restores_the_original_source_host_name(harness: RecoveryHarness) -> None:
    replica, other = harness.replicas
    before = harness.seen[replica.key]
    _set_source_host(replica, "127.0.0.1")
    step = Step(number=1, stage=1, kind=StepKind.FETCH_MISSING, instance=replica.key, source=other.key)
    env = harness.environment()
    try:
        env.state.before[before.key] = before
        assert await Executor(env).roll_back([step]) == {}
    finally:
        await env.sessions.close()
    assert (_channel(replica)["Source_Host"], _channel(replica)["Source_Port"]) == (NAME, harness.master.port)


# register-hostname-unresolve


async def test_replicas_are_repointed_to_the_registered_name_of_the_promoted_host(
    harness: RecoveryHarness,
) -> None:
    for replica in harness.replicas:
        harness.register(replica, unresolved_hostname=NAME)
    harness.master.kill()
    promoted = harness.assert_sound(await harness.recover())
    (other,) = (server for server in harness.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == NAME


async def test_no_replica_is_lost_if_the_registered_name_is_unreachable(harness: RecoveryHarness) -> None:
    """Replicas get the name that orchestray uses, and the audit says how to deregister the other name."""
    for replica in harness.replicas:
        harness.register(replica, unresolved_hostname=UNREACHABLE_HOST)
    harness.master.kill()
    promoted = harness.assert_sound(await harness.recover())
    (other,) = (server for server in harness.replicas if server is not promoted)
    assert _channel(other)["Source_Host"] == promoted.host
    assert any(
        f"the registered name {UNREACHABLE_HOST}:{promoted.port} is unreachable" in line
        and f"deregister-hostname-unresolve -i {promoted.key}" in line
        for line in harness.journal.messages
    )
