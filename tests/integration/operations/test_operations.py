"""Operations on real servers, run as the Leader runs them: with a journal, and with the cluster locked."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.host.times import utc_now
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.changes.operation_runner import OperationRunner
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=3, semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture
async def operate(shared: ReusableTopology, tmp_path: Path) -> AsyncIterator[OperationRunner]:
    async with live_node(shared.topology(), tmp_path) as node:
        yield OperationRunner(node)


async def test_replication_is_stopped_and_started(operate: OperationRunner) -> None:
    replica = operate.servers[1]
    await operate("stop-replica", replica)
    (channel,) = replica.query("SHOW REPLICA STATUS")
    assert (channel["Replica_IO_Running"], channel["Replica_SQL_Running"]) == ("No", "No")
    await operate("start-replica", replica)
    assert replicates_from(replica, operate.servers[0])
    with pytest.raises(ChangeRefusedError, match="it is not a replica"):
        await operate("stop-replica", operate.servers[0])


async def test_a_master_is_set_read_only_and_made_writable(operate: OperationRunner) -> None:
    master = operate.servers[0]
    await operate("set-read-only", master)
    assert (master.variable("read_only"), master.variable("super_read_only")) == ("1", "0")
    await operate("set-writeable", master)
    assert master.variable("read_only") == "0"


async def test_relocate_shows_its_plan_in_a_dry_run_and_then_moves_the_replica(
    operate: OperationRunner,
) -> None:
    master, first, second, third = operate.servers
    shown = await operate("relocate", third, second.key, dry_run=True)
    assert [(step.kind.value, step.instance, step.source) for step in shown.plan.steps] == [
        ("move", third.key, second.key)
    ]
    assert replicates_from(third, master), "a dry run changes nothing"
    assert operate.polls == 2, "the named servers, then the master and its acknowledging replicas"
    await operate("relocate", third, second.key)
    assert operate.polls == 2 + 3, "to plan it, once more when it holds the cluster, and for the reply"
    assert replicates_from(third, second)
    await operate("take-siblings", first)
    assert replicates_from(second, first)
    await operate("move-up", third)
    assert replicates_from(third, first)


async def test_post_take_master_hooks_run_after_take_master(shared: ReusableTopology, tmp_path: Path) -> None:
    hook_log = tmp_path / "noted"
    hooks = {"PostTakeMasterProcesses": [f'echo "$1 $2" >>{hook_log}', "exit 3"]}
    async with live_node(shared.topology(), tmp_path, **hooks) as node:
        operate = OperationRunner(node)
        master, first, _, third = operate.servers
        await operate("relocate", third, first.key)
        assert not hook_log.exists()
        await operate("take-master", third)
        assert (replicates_from(third, master), replicates_from(first, third)) == (True, True)
        await node.until(lambda: node.messages_containing("exit code 3"))
        assert hook_log.read_text() == f"{third.key} {first.key}\n"


async def test_a_forced_failover_that_may_lose_writes_requires_accept_loss(operate: OperationRunner) -> None:
    master, first, second, third = operate.servers
    third.kill()
    second.kill()
    await operate.node.until(lambda: not operate.node.seen(second.key).is_last_check_valid)
    master.kill()
    await operate.node.until(lambda: operate.node.messages_containing("may have the only copy"))
    for dry_run in (True, False):
        with pytest.raises(ChangeRefusedError, match="--accept-loss"):
            await operate("force-master-failover", master, dry_run=dry_run)
    shown = await operate("force-master-failover", master, force=True, dry_run=True)
    assert shown.plan.successor == first.key
    assert "make writable" in [step.what for step in shown.plan.steps if step.instance == first.key]
    done = await operate("force-master-failover", master, force=True)
    assert done.plan.successor == first.key
    assert first.variable("read_only") == "0"


async def test_a_takeover_updates_the_cluster_record_and_is_stored_as_a_recovery(
    operate: OperationRunner,
) -> None:
    old, new = operate.servers[0], operate.servers[2]
    done = await operate("graceful-master-takeover", old, new.key)
    assert done.failures == ()
    assert done.recovery is not None and done.recovery.successor_key == new.key
    for server in operate.servers:
        if server is not new:
            wait_until(lambda server=server: replicates_from(server, new))
    (cluster,) = await operate.node.store.clusters.load()
    assert cluster.master_key == new.key
    assert not await operate.node.store.clusters.deposed_masters()
    (entry,) = await operate.node.recoveries()
    assert (entry.is_successful, entry.is_active) == (True, False), "it blocks no recovery"
    (listed,) = await operate.node.store.operations.page(now=utc_now())
    assert listed.recovery.uid == entry.uid


async def test_a_demoted_master_that_restarts_writable_is_reported(operate: OperationRunner) -> None:
    """Its option file still lacks ``read_only``, because it was not updated after the takeover."""
    old, new = operate.servers[0], operate.servers[2]
    await operate("graceful-master-takeover", old, new.key)
    old.kill()
    old.start()
    wait_until(lambda: replicates_from(old, new))
    assert old.variable("read_only") == "0"

    def finding_texts() -> list[str]:
        return [finding.text for view in operate.node.views() for finding in view.findings]

    await operate.node.until(lambda: "WritableReplicaStructureWarning" in finding_texts())
    await operate("set-read-only", old)
    await operate.node.until(lambda: "WritableReplicaStructureWarning" not in finding_texts())
