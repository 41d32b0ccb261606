"""Recoveries that are requested while another is running, or of a master that the node has never seen."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError, TryAgainError
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.departure import Departure, Position
from services.model.records.recoveries import MASTER_RECOVERY, AnalysisEntry, JournalPhase, Recovery
from services.mysql.session import FencedSession
from services.operations.forced_failover import is_failover, replace_dead_master
from services.planning.operations.request import OperationRequest
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from services.store.clusters import StoredCluster
from services.store.errors import StoreFullError
from tests.integration.failover.coordinator_node import CoordinatorNode
from tests.support.changes.leader_process import CLUSTER
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless", replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
async def harness(shared: ReusableTopology) -> RecoveryHarness:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    harness.write(1)
    await harness.poll_all()
    return harness


@pytest.fixture
async def node(harness: RecoveryHarness, tmp_path: Path) -> AsyncIterator[CoordinatorNode]:
    async with CoordinatorNode.running(
        harness, tmp_path, records_cluster=False, InstancePollSeconds=1
    ) as node:
        yield node


async def record_cluster(node: CoordinatorNode) -> None:
    await node.store.clusters.create(StoredCluster(id=CLUSTER, master_key=node.order.failed))


# While another recovery is running


async def test_a_request_that_joins_a_recovery_fails_if_another_candidate_is_promoted(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    await record_cluster(node)
    first, other = (server.key for server in harness.replicas)
    harness.master.kill()
    view = await node.view()
    reached, proceed = node.hold_before(StepKind.MAKE_WRITABLE, JournalPhase.INTENT)
    node.coordinator.start_due_recoveries(view)
    await asyncio.wait_for(reached.wait(), 20)
    finding = next(entry for entry in view.findings if entry.analyzed_instance_key == node.order.failed)
    asked = [
        asyncio.ensure_future(node.coordinator.recover_now(view, finding, wanted))
        for wanted in (first, other)
    ]
    await asyncio.sleep(0)
    proceed.set()
    ended = await asyncio.gather(*asked, return_exceptions=True)
    (promoted,) = (result for result in ended if isinstance(result, InstanceKey))
    (refused,) = (result for result in ended if isinstance(result, ChangeRefusedError))
    assert harness.writable() == [harness.server(promoted)]
    assert str(refused).startswith(f"{promoted} was promoted, not ")


async def force(node: CoordinatorNode, view: ClusterView) -> InstanceKey:
    request = OperationRequest(name="force-master-failover", key=node.order.failed, force=True)
    assert is_failover(request, view.instance(request.key))
    return (await replace_dead_master(request, view, node.coordinator)).plan.successor


async def test_force_does_not_queue_behind_a_recovery_that_waits_for_an_applier(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    await record_cluster(node)
    locked, other = harness.replicas
    with harness.block_applier(locked):
        harness.replicate_only_to(locked)
        harness.write(2)
        harness.master.kill()
        view = await node.view()
        reached, proceed = node.hold_before(StepKind.DRAIN, JournalPhase.INTENT)
        node.coordinator.start_due_recoveries(view)
        await asyncio.wait_for(reached.wait(), 20)
        proceed.set()
        assert await asyncio.wait_for(force(node, view), 9) == other.key
    (recovery,) = await node.recoveries()
    assert (recovery.is_successful, recovery.lost_replicas) == (True, (locked.key,))


async def test_force_replaces_a_candidate_that_hung_while_it_was_made_writable(
    harness: RecoveryHarness, node: CoordinatorNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await record_cluster(node)
    hung, other = harness.replicas
    harness.master.kill()
    view = await node.view()
    finding = next(entry for entry in view.findings if entry.analyzed_instance_key == node.order.failed)
    set_writable = FencedSession.set_writable

    async def hang_first(session, **options):
        if session.key == hung.key:
            hung.pause()
        await set_writable(session, **options)

    monkeypatch.setattr(FencedSession, "set_writable", hang_first)
    with pytest.raises(ChangeRefusedError, match="interrupted"):
        await node.coordinator.recover_now(view, finding, hung.key)
    assert await force(node, view) == other.key
    assert {deposed.key for deposed in await node.store.clusters.deposed_masters()} == {
        harness.master.key,
        hung.key,
    }


async def test_force_waits_for_a_witness_test_that_begins_while_it_reads_the_store(
    harness: RecoveryHarness, node: CoordinatorNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await record_cluster(node)
    harness.master.kill()
    view, read, holds = await node.view(), node.store.journal.open_recoveries, []

    async def begin_witness_test():
        if not holds:
            holds.append(node.coordinator.runner.states.enter(CLUSTER, State.CHECKING_BY_WITNESS))
            asyncio.get_running_loop().call_later(1, holds[0].end)
        return await read()

    monkeypatch.setattr(node.store.journal, "open_recoveries", begin_witness_test)
    promoted = harness.server(await force(node, view))
    assert holds
    assert (harness.writable(), harness.rows(promoted)) == ([promoted], {1})


async def test_force_replaces_a_master_that_is_read_only(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    await record_cluster(node)
    harness.master.execute("SET GLOBAL super_read_only = 1")
    promoted = harness.server(await force(node, await node.view_with_master_up()))
    assert (harness.writable(), harness.rows(promoted)) == ([promoted], {1})


async def test_a_request_that_joins_a_rollback_is_told_to_try_again(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    """An earlier term left an open recovery in which it had not changed anything yet."""
    await record_cluster(node)
    harness.master.kill()
    view = await node.view()
    entry = AnalysisEntry(
        analyzed_instance_key=node.order.failed, analysis="DeadMaster", cluster_name="c", cluster_id=CLUSTER
    )
    await node.store.recoveries.begin(
        Recovery(
            uid="1:earlier",
            analysis_entry=entry,
            recovery_start_timestamp=utc_now(),
            term=1,
            type=MASTER_RECOVERY,
        )
    )
    await node.coordinator.resume_open()
    with pytest.raises(TryAgainError, match="did not promote a server"):
        await node.recover(view)
    promoted = await node.recover(await node.view())
    assert harness.writable() == [harness.server(promoted)]


async def test_a_recovery_that_cannot_be_stored_is_reported_as_not_started(
    harness: RecoveryHarness, node: CoordinatorNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await record_cluster(node)
    harness.master.kill()
    view = await node.view()

    async def full(*_: Any, **__: Any) -> None:
        raise StoreFullError("no room")

    monkeypatch.setattr(node.store.recoveries, "begin", full)
    with pytest.raises(ChangeRefusedError, match=r"^the recovery was not started: no room$"):
        await node.recover(view)
    assert harness.writable() == []


@pytest.mark.essential
async def test_the_promotion_message_warns_if_writes_will_hang(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    """Semi-sync is enabled on the new master, and no replica is left to acknowledge."""
    await record_cluster(node)
    gone, left = harness.replicas
    released = Departure(key=gone.key, bound=Position(), is_overdue=True, is_released=True)
    seen = replace(harness.seen[harness.master.key], departures=(released,))
    node.order = replace(node.order, seen=(seen, *node.order.seen[1:]))
    gone.kill()
    harness.master.kill()
    assert await node.recover() == left.key
    (recovery,) = await node.recoveries()
    assert (recovery.is_successful, recovery.successor_key) == (False, left.key)
    assert f"`orchestray -c disable-semi-sync-master -i {left.key}`" in recovery.all_errors[-1]
    said = f"writes on {left.key} will hang"
    assert any(line.startswith("recovery: promoted") and said in line for line in node.events.messages)


# A master that was already dead when the node started


async def view_without_master_history(
    node: CoordinatorNode, changed: Callable[[ClusterView], ClusterView] = lambda view: view
) -> ClusterView:
    """Return the view of a node started after the master died: no cluster ID, and no data on the master."""
    view = await node.view()
    master = view.instance(node.order.failed)
    assert master is not None
    blank = Instance(
        key=master.key, last_check_outcome=master.last_check_outcome, checked_at=master.checked_at
    )
    instances = tuple(blank if instance.key == master.key else instance for instance in view.instances)
    return changed(replace(view, instances=instances, cluster=replace(view.cluster, id="")))


async def test_a_never_seen_master_is_recovered_after_a_wait_to_discover_its_replicas(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    harness.master.kill()
    view = await view_without_master_history(node)

    async def is_identified() -> bool:
        node.coordinator.start_due_recoveries(view)
        return any(line.startswith("identified: ") for line in node.events.messages)

    await wait_until_async(is_identified, 20)
    assert (
        "was already down at the first poll; waiting 2 s to discover all its replicas"
        in node.events.messages[0]
    )
    (record,) = await node.store.clusters.load()
    assert record.master_key == node.order.failed
    known = replace(view, cluster=replace(view.cluster, id=record.id))
    node.coordinator.start_due_recoveries(known)
    await wait_until_async(lambda: not node.coordinator.busy_clusters, 20)
    (promoted,) = harness.writable()
    assert promoted in harness.replicas
    (recovery,) = await node.recoveries()
    assert recovery.lost_replicas == ()


async def test_a_master_that_may_already_have_been_replaced_is_recovered_only_on_request(
    harness: RecoveryHarness, node: CoordinatorNode
) -> None:
    harness.master.kill()
    elsewhere = InstanceKey("elsewhere", 3306)
    view = await view_without_master_history(node, lambda view: replace(view, relatives=(elsewhere,)))
    ((key, why),) = (
        entry for entry in node.coordinator.start_due_recoveries(view) if entry[0] == node.order.failed
    )
    assert f"{elsewhere} has its transactions but does not" in why
    assert f"`orchestray -c recover -i {key}`" in why
    assert await node.store.clusters.load() == ()
    promoted = await node.recover(view)
    assert harness.writable() == [harness.server(promoted)]
