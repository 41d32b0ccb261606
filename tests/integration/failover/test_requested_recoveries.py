"""Recoveries that somebody asks for while another is under way, or of a master that nobody here ever saw."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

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
from services.store.clusters import ClusterRecord
from services.store.errors import StoreFullError
from services.store.store import Store
from tests.integration.failover.test_coordinator import Node
from tests.support.changes.leader_process import CLUSTER, Order
from tests.support.changes.recovery_world import FakeMandate, Shared, World, login_of
from tests.support.mysql.servers import wait_until_async


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[Shared]:
    shared = Shared(mysqld, TopologySpec(semi_sync="lossless", replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
async def world(shared: Shared) -> World:
    world = World(shared.topology())
    world.create_table()
    world.write(1)
    await world.look()
    return world


@pytest.fixture
async def node(world: World, tmp_path: Path) -> AsyncIterator[Node]:
    order = Order(
        database=tmp_path / "orchestray.db",
        login=login_of(world.topology),
        failed=world.master.key,
        seen=tuple(world.seen.values()),
        settings=(("InstancePollSeconds", 1),),
    )
    node = Node(world, order, await Store.open(order.database), FakeMandate(term=1))
    await node.coordinator.synchronise()
    yield node
    await node.coordinator.stop()
    await node.store.close()


async def has_identity(node: Node) -> None:
    await node.store.clusters.create(ClusterRecord(id=CLUSTER, master_key=node.order.failed))


# While another is under way


async def test_a_candidate_that_was_asked_for_is_not_dropped(world: World, node: Node) -> None:
    await has_identity(node)
    first, other = (server.key for server in world.replicas)
    world.master.kill()
    view = await node.view()
    come, go = node.hold_before(StepKind.OPEN, JournalPhase.INTENT)
    node.coordinator.consider(view)
    await asyncio.wait_for(come.wait(), 20)
    finding = next(one for one in view.findings if one.analyzed_instance_key == node.order.failed)
    asked = [
        asyncio.ensure_future(node.coordinator.recover_now(view, finding, wanted))
        for wanted in (first, other)
    ]
    await asyncio.sleep(0)
    go.set()
    ended = await asyncio.gather(*asked, return_exceptions=True)
    (promoted,) = (one for one in ended if isinstance(one, InstanceKey))
    (refused,) = (one for one in ended if isinstance(one, ChangeRefusedError))
    assert world.writable() == [world.server(promoted)]
    assert str(refused).startswith(f"{promoted} was promoted, not ")


async def force(node: Node, view: ClusterView) -> InstanceKey:
    request = OperationRequest(name="force-master-failover", key=node.order.failed, force=True)
    assert is_failover(request, view.instance(request.key))
    return (await replace_dead_master(request, view, node.coordinator)).plan.successor


async def test_force_does_not_queue_behind_a_recovery_that_waits_for_an_applier(
    world: World, node: Node
) -> None:
    await has_identity(node)
    locked, other = world.replicas
    with world.block_applier(locked):
        world.only_receives(locked)
        world.write(2)
        world.master.kill()
        view = await node.view()
        come, go = node.hold_before(StepKind.DRAIN, JournalPhase.INTENT)
        node.coordinator.consider(view)
        await asyncio.wait_for(come.wait(), 20)
        go.set()
        assert await asyncio.wait_for(force(node, view), 9) == other.key
    (recovery,) = await node.recoveries()
    assert (recovery.is_successful, recovery.lost_replicas) == (True, (locked.key,))


@pytest.mark.long
async def test_force_replaces_a_candidate_that_hung_while_it_was_made_writable(
    world: World, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await has_identity(node)
    hung, other = world.replicas
    world.master.kill()
    view = await node.view()
    finding = next(one for one in view.findings if one.analyzed_instance_key == node.order.failed)
    set_writable = FencedSession.set_writable

    async def hang_first(session, **options):
        if session.key == hung.key:
            hung.pause()
        await set_writable(session, **options)

    monkeypatch.setattr(FencedSession, "set_writable", hang_first)
    with pytest.raises(ChangeRefusedError, match="interrupted"):
        await node.coordinator.recover_now(view, finding, hung.key)
    assert await force(node, view) == other.key
    assert {one.key for one in await node.store.clusters.deposed_masters()} == {world.master.key, hung.key}


async def test_force_replaces_a_master_that_is_read_only(world: World, node: Node) -> None:
    await has_identity(node)
    world.master.execute("SET GLOBAL super_read_only = 1")
    promoted = world.server(await force(node, await node.view_of_living()))
    assert (world.writable(), world.rows(promoted)) == ([promoted], {1})


async def test_who_joins_what_is_only_put_back_is_not_told_that_it_was_recovered(
    world: World, node: Node
) -> None:
    """An earlier term has left a recovery in which it had done nothing yet."""
    await has_identity(node)
    world.master.kill()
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
    assert world.writable() == [world.server(promoted)]


async def test_what_was_never_begun_is_not_said_to_be_interrupted(
    world: World, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await has_identity(node)
    world.master.kill()
    view = await node.view()

    async def full(*_: Any, **__: Any) -> None:
        raise StoreFullError("no room")

    monkeypatch.setattr(node.store.recoveries, "begin", full)
    with pytest.raises(ChangeRefusedError, match=r"^the recovery was not started: no room$"):
        await node.recover(view)
    assert world.writable() == []


async def test_that_writes_will_wait_is_said_with_the_promotion(world: World, node: Node) -> None:
    """Semi-sync goes on on the new master, and nobody is left to acknowledge."""
    await has_identity(node)
    gone, left = world.replicas
    released = Departure(key=gone.key, bound=Position(), is_overdue=True, is_released=True)
    seen = replace(world.seen[world.master.key], departures=(released,))
    node.order = replace(node.order, seen=(seen, *node.order.seen[1:]))
    gone.kill()
    world.master.kill()
    assert await node.recover() == left.key
    (recovery,) = await node.recoveries()
    assert (recovery.is_successful, recovery.successor_key) == (False, left.key)
    assert f"`orchestray -c disable-semi-sync-master -i {left.key}`" in recovery.all_errors[-1]
    said = f"writes on {left.key} will hang"
    assert any(line.startswith("recovery: promoted") and said in line for line in node.events.said)


# Of a master that was dead before this node began


async def unseen(
    node: Node, changed: Callable[[ClusterView], ClusterView] = lambda view: view
) -> ClusterView:
    """The cluster as a node has it that was started after the death: no identity, nothing of the master."""
    view = await node.view()
    master = view.instance(node.order.failed)
    assert master is not None
    blank = Instance(
        key=master.key, last_check_outcome=master.last_check_outcome, checked_at=master.checked_at
    )
    instances = tuple(blank if one.key == master.key else one for one in view.instances)
    return changed(replace(view, instances=instances, cluster=replace(view.cluster, id="")))


@pytest.mark.long
async def test_a_master_that_was_never_seen_is_recovered_once_the_others_were_looked_for(
    world: World, node: Node
) -> None:
    world.master.kill()
    view = await unseen(node)

    async def founded() -> bool:
        node.coordinator.consider(view)
        return any(line.startswith("identified: ") for line in node.events.said)

    await wait_until_async(founded, 20)
    assert (
        "was already down at the first poll; waiting 2 s to discover all its replicas" in node.events.said[0]
    )
    (record,) = await node.store.clusters.load()
    assert record.master_key == node.order.failed
    known = replace(view, cluster=replace(view.cluster, id=record.id))
    node.coordinator.consider(known)
    await wait_until_async(lambda: not node.coordinator.busy_clusters, 20)
    (promoted,) = world.writable()
    assert promoted in world.replicas
    (recovery,) = await node.recoveries()
    assert recovery.lost_replicas == ()


async def test_one_that_may_have_been_replaced_long_ago_is_recovered_only_if_somebody_asks(
    world: World, node: Node
) -> None:
    world.master.kill()
    elsewhere = InstanceKey("elsewhere", 3306)
    view = await unseen(node, lambda view: replace(view, relatives=(elsewhere,)))
    ((key, why),) = (one for one in node.coordinator.consider(view) if one[0] == node.order.failed)
    assert f"{elsewhere} has its transactions but does not" in why
    assert f"`orchestray -c recover -i {key}`" in why
    assert await node.store.clusters.load() == ()
    promoted = await node.recover(view)
    assert world.writable() == [world.server(promoted)]
