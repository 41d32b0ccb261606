"""Hold-downs, blocks and refusals: what delays or prevents a recovery, and when that ends."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from services.analysis import AnalysisPolicy, analyze
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.config import settings_for_demo
from services.host.times import add_seconds, utc_now
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalPhase
from services.model.records.registrations import Downtime
from services.model.topology.merging import merge
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.planning.step_kinds import StepKind
from services.recovery import preconditions
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from services.store.errors import ClusterBusyError
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.integration.failover.coordinator_node import CoordinatorNode
from tests.support.changes.leader_process import CLUSTER, LeaderOptions, _observed
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.hosts.promises import check_speed
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from, state_of
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
async def harness(shared: ReusableTopology) -> RecoveryHarness:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    harness.write(1)
    await harness.poll_all()
    return harness


class ConfigurableNode(CoordinatorNode):
    """A coordinator whose settings can be changed, and which gets a fresh view when it asks for a poll."""

    def __init__(self, harness: RecoveryHarness, order: LeaderOptions, store: Store) -> None:
        super().__init__(harness, order, store)
        self.configure()
        self.poll_times: list[float] = []
        self.began: float | None = None
        self.events.poll_again = self._poll_again  # type: ignore[method-assign]
        self.events.event = self._event  # type: ignore[method-assign]
        self._poll_tasks: set[asyncio.Task[None]] = set()

    def configure(self, **settings: Any) -> None:
        account = {
            "MySQLTopologyUser": self.order.login.user,
            "MySQLTopologyPassword": self.order.login.password,
            "ReasonableReplicationLagSeconds": 1,
            "RecoveryPeriodBlockSeconds": 60,
        }
        self.settings = settings_for_demo(self.order.database, overrides={**account, **settings}).settings

    def _event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None:
        self.events.messages.append(f"{kind}: {message}")
        if message.endswith(": recovering"):
            self.began = time.monotonic()

    def _poll_again(self, key: InstanceKey) -> None:
        assert key == self.order.failed
        task = asyncio.ensure_future(self._poll())
        self._poll_tasks.add(task)
        task.add_done_callback(self._poll_tasks.discard)

    async def _poll(self) -> None:
        self.coordinator.start_due_recoveries(await self.fresh_view())
        self.poll_times.append(time.monotonic())

    async def fresh_view(self) -> ClusterView:
        """Poll every server, including the master, and return the resulting view of the cluster."""
        began, instances = time.monotonic(), []
        for known in self.order.seen:
            seen = await _observed(known, self.order.login)
            last = replace(known, seen_at=began)
            instances.append(merge(last, seen, now=time.monotonic(), utc=utc_now()))
        identity = ClusterIdentity(id=CLUSTER, master_key=self.order.failed)
        topology = derive(instances, [identity], TreePolicy(), time.monotonic())
        cluster = topology.cluster_of(self.order.failed)
        assert cluster is not None
        findings = analyze(topology, AnalysisPolicy())
        return ClusterView(cluster=cluster, instances=topology.instances_of(cluster), findings=findings)

    async def wait_until_idle(self) -> None:
        await wait_until_async(lambda: not self.coordinator.busy_clusters, 30)


@pytest.fixture
async def node(harness: RecoveryHarness, tmp_path: Path) -> AsyncIterator[ConfigurableNode]:
    async with ConfigurableNode.running(harness, tmp_path) as node:
        yield node


# Hold-down


async def test_without_a_hold_down_the_recovery_begins_at_once(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    harness.master.kill()
    node.coordinator.start_due_recoveries(await node.view())
    assert node.coordinator.busy_clusters
    await node.wait_until_idle()
    assert len(harness.writable()) == 1
    assert not node.poll_times


async def test_a_lasting_failure_is_recovered_as_soon_as_the_hold_down_ends(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    """Nothing prompts the leader: it requests a poll itself, and acts on the result."""
    node.configure(FailureHoldDownMilliseconds=1500)
    harness.master.kill()
    view = await node.view()
    seen = time.monotonic()
    # Without the periodic polls, only the poll at the end of the hold-down can start the recovery.
    with mock.patch("services.recovery.scheduled_polls._POLL_PAUSE_SECONDS", (0.02, 600.0)):
        node.coordinator.start_due_recoveries(view)
        assert not node.coordinator.busy_clusters
        began = await wait_until_async(lambda: node.began, 20)
    assert began - seen >= 1.5
    last_poll = max(polled_at for polled_at in node.poll_times if polled_at - seen >= 1.5)
    check_speed(last_poll - seen, 2.3)
    await node.wait_until_idle()
    assert len(harness.writable()) == 1


async def test_a_master_that_is_back_within_the_hold_down_is_not_failed_over(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    # While the master is down, the hold-down outlasts the slowest restart.
    node.configure(FailureHoldDownMilliseconds=600_000)
    before = harness.state()
    harness.master.kill()
    seen = time.monotonic()
    node.coordinator.start_due_recoveries(await node.view())
    await asyncio.to_thread(harness.master.start)
    wait_until(lambda: all(replicates_from(server, harness.master) for server in harness.replicas), 70)
    node.coordinator.start_due_recoveries(await node.fresh_view())
    node.configure(FailureHoldDownMilliseconds=5000)
    await wait_until_async(lambda: time.monotonic() - seen > 5.5, 20)
    # The earlier outage does not shorten the hold-down of a second failure.
    harness.master.kill()
    again = time.monotonic()
    node.coordinator.start_due_recoveries(await node.view())
    assert not node.coordinator.busy_clusters
    assert node.began is None
    node.configure(FailureHoldDownMilliseconds=600_000)
    await asyncio.to_thread(harness.master.start)
    assert again - seen > 5
    assert await node.recoveries() == ()
    wait_until(lambda: all(replicates_from(server, harness.master) for server in harness.replicas), 70)
    assert harness.state() == before


async def test_the_hold_down_restarts_if_the_failure_was_in_doubt_in_between(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    """The analysis goes from DeadMaster to UnreachableMaster (a replica still replicates) and back."""
    harness.master.kill()
    dead = await node.view()
    (finding,) = (entry for entry in dead.findings if entry.analyzed_instance_key == node.order.failed)
    doubted = replace(dead, findings=(replace(finding, analysis="UnreachableMaster", actionable=False),))
    node.configure(FailureHoldDownMilliseconds=600_000)  # it must not end before the doubt arises
    node.coordinator.start_due_recoveries(dead)
    until = time.monotonic() + 1.0
    await wait_until_async(lambda: time.monotonic() > until)
    node.configure(FailureHoldDownMilliseconds=1500)
    node.coordinator.start_due_recoveries(doubted)
    again = time.monotonic()
    node.coordinator.start_due_recoveries(dead)
    began = await wait_until_async(lambda: node.began, 20)
    assert began - again >= 1.5
    await node.wait_until_idle()


async def test_evidence_from_before_the_end_of_the_hold_down_is_not_acted_upon(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    node.configure(FailureHoldDownMilliseconds=300)
    node.events.poll_again = lambda key: None  # type: ignore[method-assign]
    harness.master.kill()
    old = await node.view()
    node.coordinator.start_due_recoveries(old)
    until = time.monotonic() + 0.5
    await wait_until_async(lambda: time.monotonic() > until)
    node.coordinator.start_due_recoveries(old)
    assert not node.coordinator.busy_clusters
    node.coordinator.start_due_recoveries(await node.view())
    assert node.coordinator.busy_clusters
    await node.wait_until_idle()


# Blocks


async def test_a_block_is_listed_and_ends_when_it_is_acknowledged(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    """As in orchestrator, the block applies: the cluster was just recovered, and its new master fails."""
    harness.master.kill()
    node.coordinator.start_due_recoveries(await node.view())
    await node.wait_until_idle()
    (promoted,) = harness.writable()
    (third,) = (server for server in harness.replicas if server is not promoted)
    wait_until(lambda: replicates_from(third, promoted))
    harness.seen = {}
    await harness.poll_all()
    node.order = replace(node.order, failed=promoted.key, seen=tuple(harness.seen.values()))
    promoted.kill()
    view = await node.view()
    node.coordinator.start_due_recoveries(view)
    await node.wait_until_idle()
    assert harness.writable() == []
    (first,) = await node.recoveries()
    (blocked,) = await node.store.recoveries.blocked(utc_now())
    assert (blocked.failed_instance_key, blocked.blocking_recovery_id) == (promoted.key, first.id)
    blocked_said = next(said for said in node.events.messages if said.startswith("blocked: "))
    assert f"failed over from {harness.master.key} to {promoted.key}" in blocked_said
    await node.store.recoveries.acknowledge(RecoveryFilter(), owner="t", comment="t", at=utc_now())
    node.coordinator.acknowledged()
    assert await node.store.recoveries.blocked(utc_now()) == ()
    node.coordinator.start_due_recoveries(view)
    assert node.coordinator.busy_clusters, "at once, whatever the pause after the blocked attempt"
    await node.wait_until_idle()
    assert harness.writable() == [third]


async def test_a_recovery_is_retried_when_its_block_ends_despite_the_backoff(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    node.configure(RecoveryPeriodBlockSeconds=4, RecoveryRetryMaxSeconds=600)
    harness.master.kill()
    view = await node.view()
    node.coordinator.start_due_recoveries(view)
    await node.wait_until_idle()
    (first,) = await node.recoveries()
    assert first.blocked_until == add_seconds(first.recovery_end_timestamp, 4), "counted from its end"
    tries = 0
    # The view predates the recovery. It stands for a new failure, so it must not be ignored as outdated.
    node.coordinator.runner.is_outdated = lambda *_: False  # type: ignore[method-assign]

    async def tried_again() -> bool:
        nonlocal tries
        node.coordinator.start_due_recoveries(view)
        if node.coordinator.busy_clusters:
            tries += 1
            await node.wait_until_idle()
        return len(await node.recoveries()) == 2

    # The backoff outlasts the wait, so only the end of the block can cause the retry.
    with mock.patch.object(preconditions, "_Backoff", partial(preconditions._Backoff, pause=600.0)):
        await wait_until_async(tried_again, 20)
    assert tries <= 5, "at once, and when the block ends"


async def test_acknowledging_does_not_unlock_a_cluster_with_a_running_recovery(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    harness.master.kill()
    view = await node.view()
    reached, proceed = node.hold_before(StepKind.MAKE_WRITABLE, JournalPhase.INTENT)
    node.coordinator.start_due_recoveries(view)
    await asyncio.wait_for(reached.wait(), 20)
    everything = RecoveryFilter()
    assert await node.store.recoveries.acknowledge(everything, owner="t", comment="t", at=utc_now()) == 0
    node.coordinator.acknowledged()
    (running,) = await node.recoveries()
    for automatic in (True, False):
        another = replace(running, id=0, uid="2:another")
        with pytest.raises(ClusterBusyError, match="has a running recovery"):
            await node.store.recoveries.begin(another, automatic=automatic)
    proceed.set()
    await node.wait_until_idle()
    assert len(harness.writable()) == 1
    assert [recovery.is_successful for recovery in await node.recoveries()] == [True]


# Refusals, and configuration changes that end them


async def test_a_changed_promotion_filter_takes_effect_at_once(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    """The filter matches both replicas, then only one. The retry does not wait for the backoff."""
    first, second = harness.replicas
    node.configure(PromotionIgnoreHostnameFilters=[f":{first.port}$", f":{second.port}$"])
    harness.master.kill()
    view = await node.view()
    node.coordinator.start_due_recoveries(view)
    await node.wait_until_idle()
    (refused,) = await node.recoveries()
    assert "matches PromotionIgnoreHostnameFilters" in " ".join(refused.all_errors)
    node.coordinator.start_due_recoveries(view)
    assert not node.coordinator.busy_clusters
    node.configure(PromotionIgnoreHostnameFilters=[f":{first.port}$"])
    node.coordinator.start_due_recoveries(view)
    assert node.coordinator.busy_clusters
    await node.wait_until_idle()
    assert harness.writable() == [second]


async def test_a_cross_data_center_promotion_is_refused_and_the_setting_is_named(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    near, far = harness.replicas
    places = {harness.master.key: "east", near.key: "east", far.key: "west"}
    seen = tuple(replace(instance, data_center=places[instance.key]) for instance in node.order.seen)
    node.order = replace(node.order, seen=seen)
    node.configure(
        PreventCrossDataCenterMasterFailover=True, PromotionIgnoreHostnameFilters=[f":{near.port}$"]
    )
    before = state_of(far)
    harness.master.kill()
    with pytest.raises(ChangeRefusedError, match="PreventCrossDataCenterMasterFailover"):
        await node.recover()
    assert state_of(far) == before
    node.configure(PreventCrossDataCenterMasterFailover=True)
    assert await node.recover() == near.key


# Downtimes and records after a recovery


async def test_lost_servers_are_downtimed_and_the_promoted_servers_downtime_ends(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    promoted, lost = harness.replicas
    await _begin_downtime(node, promoted.key)
    harness.master.kill()
    lost.kill()
    view = await node.view()
    assert await node.recover(view) == promoted.key
    downtimes = await _downtimes(node)
    assert set(downtimes) == {harness.master.key, lost.key}
    for downtime in downtimes.values():
        assert (downtime.reason, downtime.owner) == ("lost-in-recovery", "host")
        assert downtime.ends_at == add_seconds(downtime.begins_at, 365 * 86400)


async def test_lost_servers_are_downtimed_for_the_configured_time(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    node.configure(MasterFailoverLostInstancesDowntimeMinutes=10)
    harness.master.kill()
    await node.recover()
    (downtime,) = (await _downtimes(node)).values()
    assert downtime.ends_at == add_seconds(downtime.begins_at, 600)


async def _begin_downtime(node: ConfigurableNode, key: InstanceKey) -> None:
    now = utc_now()
    ends_at = add_seconds(now, 600)
    downtime = Downtime(key=key, owner="dba", reason="upgrade", begins_at=now, ends_at=ends_at)
    await node.store.registrations.begin_downtime(downtime)


async def _downtimes(node: ConfigurableNode) -> dict[InstanceKey, Downtime]:
    return {downtime.key: downtime for downtime in await node.store.registrations.downtimes(utc_now())}


async def test_an_unapplied_promotion_records_the_new_master_and_reports_it_as_read_only(
    harness: RecoveryHarness, node: ConfigurableNode
) -> None:
    node.configure(ApplyMySQLPromotionAfterMasterFailover=False)
    harness.master.kill()
    promoted = await node.recover()
    assert promoted != NO_KEY
    assert harness.writable() == []
    (record,) = await node.store.clusters.load()
    assert record.master_key == promoted
    (deposed,) = await node.store.clusters.deposed_masters()
    assert deposed.key == harness.master.key
    (recovery,) = await node.recoveries()
    assert recovery.is_successful
    assert recovery.blocked_until
    (summary,) = (line for line in await node.step_messages() if line.startswith(f"promoted {promoted} in "))
    assert "left it read-only" in summary
    assert "because ApplyMySQLPromotionAfterMasterFailover is false" in summary
