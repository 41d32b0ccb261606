"""The coordinator: when a recovery begins, that a cluster has one at a time, and what is recorded.

The rule numbers are those of docs/concepts/failover.md.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pymysql
import pytest

from services.analysis import AnalysisCode
from services.changes.errors import ChangeRefusedError
from services.changes.failover.deposed import fence_deposed
from services.changes.sessions import Sessions
from services.host.times import utc_now
from services.leadership.election.lease_election import LeaseElection
from services.model.instance import CheckOutcome
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import FailureDetection, JournalPhase, Recovery
from services.mysql.connection import Connection
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from services.store.recoveries import RecoveryFilter
from tests.integration.failover.coordinator_node import CoordinatorNode
from tests.support.changes.leader_process import (
    CLUSTER,
    LeaderOptions,
    view_of,
)
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from, state_of
from tests.support.mysql.servers import connect
from tests.support.paths import ROOT
from tests.support.waiting import MARGIN, wait_until, wait_until_async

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
async def nodes(harness: RecoveryHarness, tmp_path: Path) -> AsyncIterator[list[CoordinatorNode]]:
    """Yield two nodes of one setup that share a store file, in which the cluster is already recorded."""
    async with (
        CoordinatorNode.running(harness, tmp_path) as first,
        CoordinatorNode.running(harness, tmp_path) as second,
    ):
        yield [first, second]


async def test_a_recovery_is_recorded_with_the_reasons_for_its_choice(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    harness.master.kill()
    resolve, steps_before = node.store.recoveries.resolve, list[str]()

    async def record_steps_and_resolve(*given: Any, **named: Any) -> Recovery:
        steps_before.extend(await node.step_messages())
        return await resolve(*given, **named)

    node.store.recoveries.resolve = record_steps_and_resolve  # type: ignore[method-assign]
    promoted = await node.recover()
    assert steps_before == await node.step_messages(), "all steps are stored before the end is"
    assert harness.writable() == [harness.server(promoted)]
    (recovery,) = await node.recoveries()
    assert recovery.is_successful
    assert recovery.successor_key == promoted
    assert set(recovery.participating_instance_keys) == {server.key for server in harness.replicas}
    assert recovery.blocked_until
    said = await node.step_messages()
    for server in harness.replicas:
        assert any(f"candidate {server.key} may be promoted: " in line for line in said)
    assert any(line.startswith(f"promoted {promoted} in place of") for line in said)
    (record,) = await node.store.clusters.load()
    assert record.master_key == promoted
    (deposed,) = await node.store.clusters.deposed_masters()
    assert deposed.key == harness.master.key
    assert deposed.executed_gtid_set == harness.seen[harness.master.key].executed_gtid_set
    assert node.events.messages[0].startswith("recovery: DeadMaster of")


# Connections that are opened while the master is only suspected to be dead


def lock_holders(harness: RecoveryHarness) -> list[int | None]:
    """Return the ID of the connection that holds the setup's lock on each replica."""
    asked = "SELECT IS_USED_LOCK('orchestray:test') AS holder"
    return [server.query(asked)[0]["holder"] for server in harness.replicas]


async def test_a_recovery_reuses_connections_opened_while_the_master_was_suspect(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    harness.master.kill()
    view = await node.view()
    node.coordinator.start_due_recoveries(replace(view, findings=()))
    opened = await wait_until_async(lambda: all(lock_holders(harness)) and lock_holders(harness))
    reached, proceed = node.hold_before(StepKind.STOP_RECEIVER, JournalPhase.INTENT)
    recovering = asyncio.ensure_future(node.recover(view))
    await asyncio.wait_for(reached.wait(), 30)
    assert lock_holders(harness) == opened
    proceed.set()
    promoted = await recovering
    assert harness.writable() == [harness.server(promoted)]


async def test_prepared_connections_are_closed_if_no_recovery_follows(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    harness.master.kill()
    in_doubt = replace(await node.view(), findings=())
    node.coordinator.start_due_recoveries(in_doubt)
    await wait_until_async(lambda: all(lock_holders(harness)))
    await wait_until_async(lambda: not any(lock_holders(harness)))
    assert await node.recoveries() == ()
    assert harness.writable() == []


# Reporting failures that are not actionable


async def test_a_non_actionable_failure_is_reported_once_after_it_has_lasted_a_second(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """It is not reported at once, because the analysis code changes quickly in the first moments."""
    node = nodes[0]
    harness.master.kill()
    view = await node.view()
    finding = replace(view.findings[0], analysis=AnalysisCode.UNREACHABLE_MASTER, actionable=False)
    unreachable = replace(view, findings=(finding,))
    began = time.monotonic()

    async def detections() -> tuple[FailureDetection, ...]:
        node.coordinator.start_due_recoveries(unreachable)
        return await node.store.detections.page(now=utc_now())

    (detection,) = await wait_until_async(detections)
    assert time.monotonic() - began > 1.0
    assert (detection.analysis_entry.analysis, detection.is_actionable) == ("UnreachableMaster", False)
    assert await node.recoveries() == ()
    node.coordinator.start_due_recoveries(replace(view, findings=()))
    assert len(await detections()) == 1, "the same failure is not reported again"


# One recovery per cluster at a time (rule 7)


async def test_a_second_node_cannot_begin_a_recovery_while_one_is_running(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    harness.master.kill()
    view = await nodes[0].view()
    reached, proceed = nodes[0].hold_before(StepKind.MAKE_WRITABLE, JournalPhase.INTENT)
    first = asyncio.ensure_future(nodes[0].recover(view))
    await asyncio.wait_for(reached.wait(), 20)
    before = harness.state()
    with pytest.raises(ChangeRefusedError, match=f"cluster {harness.master.key} has a running recovery"):
        await nodes[1].recover(view)
    assert harness.state() == before
    assert await asyncio.to_thread(_begin_recovery_in_another_process, nodes[0].order) == "ClusterBusyError"
    proceed.set()
    promoted = await first
    assert harness.writable() == [harness.server(promoted)]
    assert [recovery.is_successful for recovery in await nodes[0].recoveries()] == [True]


async def _resume_and_check_all_resolved(node: CoordinatorNode) -> bool:
    await node.coordinator.resume_open()
    return not await node.store.journal.open_recoveries()


def _begin_recovery_in_another_process(order: LeaderOptions) -> str:
    program = f"""
import asyncio
from services.store.store import Store
from services.store.errors import StoreRefusedError
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, Recovery

async def main():
    store = await Store.open({str(order.database)!r})
    entry = AnalysisEntry(
        analyzed_instance_key=InstanceKey({order.failed.hostname!r}, {order.failed.port}),
        analysis="DeadMaster",
        cluster_name="c",
        cluster_id={CLUSTER!r},
    )
    now = "2026-11-23T08:00:00Z"
    try:
        await store.recoveries.begin(
            Recovery(uid="1:other", analysis_entry=entry, recovery_start_timestamp=now, term=1)
        )
    except StoreRefusedError as error:
        print(type(error).__name__)
    await store.close()

asyncio.run(main())
"""
    done = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        timeout=30,
        cwd=ROOT,
        check=True,
    )
    return done.stdout.strip()


async def test_a_request_during_a_running_recovery_gets_the_result_of_that_recovery(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    harness.master.kill()
    view = await nodes[0].view()
    first, second = await asyncio.gather(nodes[0].recover(view), nodes[0].recover(view))
    assert first == second
    assert len(await nodes[0].recoveries()) == 1


async def test_a_promotion_blocks_the_next_automatic_recovery(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    harness.master.kill()
    view = await nodes[0].view()
    await nodes[0].recover(view)
    before = harness.state()
    nodes[1].coordinator.start_due_recoveries(view)
    await wait_until_async(lambda: not nodes[1].coordinator.busy_clusters, 20)
    assert any("blocked" in line for line in nodes[1].events.messages)
    assert len(await nodes[0].recoveries()) == 1
    assert harness.state() == before


async def test_a_finished_recovery_is_not_undone_from_a_stale_list_of_open_recoveries(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """The list of open recoveries is read while one runs, and is acted upon after it has succeeded.

    Undoing it then would make the old master writable again, although it came back and was fenced.
    """
    node = nodes[0]
    harness.master.kill()
    at_recheck, resume_recheck = node.hold_before(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT)
    at_promotion, resume_promotion = node.hold_before(StepKind.MAKE_WRITABLE, JournalPhase.INTENT)
    recovering = asyncio.ensure_future(node.recover())
    await asyncio.wait_for(at_recheck.wait(), 20)
    await asyncio.to_thread(harness.master.start)
    resume_recheck.set()
    await asyncio.wait_for(at_promotion.wait(), 20)
    stale = await node.store.journal.open_recoveries()
    assert stale
    resume_promotion.set()
    promoted = harness.server(await recovering)
    assert harness.writable() == [promoted]
    read, answers = node.store.unfinished, [stale]

    async def stale_unfinished(now: str) -> Any:
        left = await read(now)
        return replace(left, recoveries=answers.pop()) if answers else left

    node.store.unfinished = stale_unfinished  # type: ignore[method-assign]
    (recovery,) = await node.recoveries()
    before = harness.state()
    await node.coordinator.resume_open()
    await wait_until_async(lambda: not node.coordinator.busy_clusters, 20)
    assert not answers
    assert harness.state() == before
    assert harness.writable() == [promoted]
    assert await node.recoveries() == (recovery,)


# Terms and the expected master (rule 6)


async def test_a_newer_term_in_the_store_cancels_the_recovery(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """Another node is elected just before the candidate is made writable. The old leader has not noticed."""
    node, other = nodes
    harness.master.kill()
    first = LeaseElection(node.store.database, "this", holds_node_lock=True)
    await first.step()
    reached, proceed = node.hold_before(StepKind.MAKE_WRITABLE, JournalPhase.INTENT)
    recovering = asyncio.ensure_future(node.recover())
    await asyncio.wait_for(reached.wait(), 20)
    second = LeaseElection(other.store.database, "this", holds_node_lock=True)
    await second.step()
    leadership = second.leadership()
    assert leadership is not None
    assert leadership.term == 2
    proceed.set()
    with pytest.raises(ChangeRefusedError, match="term 1 is over"):
        await recovering
    assert harness.writable() == []
    other.lease.term = 2
    other.coordinator.elected()
    await wait_until_async(lambda: _resume_and_check_all_resolved(other), 30)
    assert harness.writable() == []
    promoted = await other.recover()
    assert harness.writable() == [harness.server(promoted)]


async def test_a_recovery_completes_if_the_recorded_master_changed_after_the_promotion(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """The record changes before the old master is deposed. The server that is already writable wins."""
    node = nodes[0]
    harness.master.kill()
    reached, proceed = node.hold_before(StepKind.DEPOSE, JournalPhase.INTENT)
    recovering = asyncio.ensure_future(node.recover())
    await asyncio.wait_for(reached.wait(), 20)
    other = InstanceKey("elsewhere", 3306)
    assert await node.store.clusters.change_master(
        CLUSTER, expected=harness.master.key, master=other, at=utc_now()
    )
    proceed.set()
    promoted = await recovering
    assert harness.writable() == [harness.server(promoted)]
    assert await node.store.journal.open_recoveries() == ()
    (record,) = await node.store.clusters.load()
    assert record.master_key == promoted
    assert any(
        f"has master {other}, not {harness.master.key} as expected" in line
        for line in await node.step_messages()
    )


# A new term


@pytest.mark.parametrize("outcome", CheckOutcome)
async def test_a_new_term_delays_promotion_if_a_server_neither_responds_nor_refuses(
    harness: RecoveryHarness, nodes: list[CoordinatorNode], outcome: CheckOutcome
) -> None:
    """A statement from an earlier, paused leader may still be on its way to that server."""
    coordinator, view = nodes[0].coordinator, await nodes[0].view_with_master_up()
    first, *others = view.instances
    view = replace(view, instances=(*others, replace(first, last_check_outcome=outcome)))
    definite = {CheckOutcome.OK, CheckOutcome.REFUSED, CheckOutcome.DENIED, CheckOutcome.REJECTED}
    if outcome in definite | {CheckOutcome.FAILED}:
        coordinator.elected(earlier_for=600)  # any wait would exceed the timeout
        await asyncio.wait_for(coordinator.runner.settle(view), 30)
    else:
        began = time.monotonic()
        coordinator.elected()
        await coordinator.runner.settle(view)
        assert time.monotonic() - began > 1.1


async def test_a_new_term_waits_longer_if_the_previous_term_has_not_expired(
    nodes: list[CoordinatorNode],
) -> None:
    """If a leader is killed and restarted, the statements it sent can still run until their deadline."""
    coordinator, view = nodes[0].coordinator, await nodes[0].view_with_master_up()
    first, *others = view.instances
    began = time.monotonic()
    coordinator.elected(earlier_for=1.8)
    hung = replace(first, last_check_outcome=CheckOutcome.STALLED)
    await coordinator.runner.settle(replace(view, instances=(*others, hung)))
    assert time.monotonic() - began > 1.7


# Refused failovers (rule 3)


async def test_a_refused_failover_is_recorded_and_does_not_block_the_next_attempt(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    gone, other = harness.replicas
    harness.master.kill()
    gone.kill()
    before = state_of(other)
    with pytest.raises(ChangeRefusedError, match=r"refused \(rule 3\)"):
        await node.recover()
    assert state_of(other) == before
    (recovery,) = await node.recoveries()
    assert not recovery.is_successful
    assert recovery.successor_key == NO_KEY
    assert recovery.blocked_until == ""
    assert any("rule 3" in error for error in recovery.all_errors)
    assert any("no server is promoted: refused (rule 3)" in line for line in await node.step_messages())
    gone.start()
    wait_until(lambda: state_of(gone)["receives"])
    promoted = await node.recover()
    assert harness.writable() == [harness.server(promoted)]


async def test_a_refused_failover_is_not_retried_until_the_cluster_changes(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    gone, _ = harness.replicas
    harness.master.kill()
    gone.kill()
    view = await node.view()
    node.coordinator.start_due_recoveries(view)
    await wait_until_async(lambda: not node.coordinator.busy_clusters, 20)
    assert len(await node.recoveries()) == 1
    until = time.monotonic() + 1.1  # the pause after a first failure is a second
    await wait_until_async(lambda: time.monotonic() > until)
    node.coordinator.start_due_recoveries(view)
    assert not node.coordinator.busy_clusters, "nothing has changed"
    gone.start()
    wait_until(lambda: state_of(gone)["receives"])
    node.coordinator.start_due_recoveries(await node.view())
    assert node.coordinator.busy_clusters
    await wait_until_async(lambda: not node.coordinator.busy_clusters, 20)
    assert len(harness.writable()) == 1


async def test_a_failover_that_was_refused_because_the_replicas_stalled_briefly_is_retried(
    server_binary: Mysqld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    servers = ReusableTopology(server_binary, TopologySpec(semi_sync="lossless", replicas=2))
    request.addfinalizer(servers.stop)
    harness, prepare = RecoveryHarness(servers.topology()), Sessions.prepare

    async def connect_and_stall(sessions: Sessions, instances: Any) -> None:
        await prepare(sessions, instances)
        for replica in harness.replicas:
            replica.pause()

    await harness.poll_all()
    async with CoordinatorNode.running(harness, tmp_path) as node:
        harness.master.kill()
        view = await node.view()
        with monkeypatch.context() as patch:
            patch.setattr(Sessions, "prepare", connect_and_stall)
            node.coordinator.start_due_recoveries(view)
            await wait_until_async(lambda: not node.coordinator.busy_clusters, 30)
        for replica in harness.replicas:
            replica.resume()
        assert harness.writable() == []
        deadline = time.monotonic() + 10 * MARGIN
        while not harness.writable() and time.monotonic() < deadline:
            node.coordinator.start_due_recoveries(await node.view())
            await wait_until_async(lambda: not node.coordinator.busy_clusters, 30)
    assert len(harness.writable()) == 1


async def test_without_lossless_semi_sync_a_hung_replica_is_tried_only_once_before_promotion(
    harness: RecoveryHarness, nodes: list[CoordinatorNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = nodes[0]
    hangs, _ = harness.replicas
    seen = replace(harness.seen[harness.master.key], semi_sync_master_enabled=False)
    node.order = replace(node.order, seen=(seen, *node.order.seen[1:]))
    harness.master.kill()
    view = await node.view()
    hangs.pause()
    attempts: list[tuple[InstanceKey, bool]] = []
    connect_to = Connection.open

    async def record_and_connect(key: InstanceKey, login: Any, *, timeout: float) -> Connection:
        attempts.append((key, harness.replicas[1].variable("read_only") == "0"))
        return await connect_to(key, login, timeout=timeout)

    monkeypatch.setattr(Connection, "open", record_and_connect)
    promoted = await node.recover(view)
    hangs.resume()
    assert promoted == harness.replicas[1].key
    assert [key for key, opened in attempts if not opened].count(hangs.key) == 1
    (recovery,) = await node.recoveries()
    assert recovery.lost_replicas == (hangs.key,)
    assert any(
        f"{hangs.key} is lost: " in line and "sent nothing" in line for line in await node.step_messages()
    )


async def test_no_automatic_recovery_begins_while_recoveries_are_disabled(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    await node.store.registrations.disable_recoveries()
    await node.coordinator.synchronise()
    harness.master.kill()
    node.coordinator.start_due_recoveries(await node.view())
    assert not node.coordinator.busy_clusters
    await node.store.registrations.enable_recoveries()
    await node.coordinator.synchronise()
    node.coordinator.start_due_recoveries(await node.view())
    await wait_until_async(lambda: not node.coordinator.busy_clusters, 20)
    assert len(harness.writable()) == 1


async def test_a_master_that_is_up_is_not_recovered(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """The view says that the master refuses connections, but its replicas still receive from it."""
    node = nodes[0]
    view = await view_of(node.order.seen, node.order.failed, node.order.login)
    (finding,) = (entry for entry in view.findings if entry.analyzed_instance_key == node.order.failed)
    assert not finding.actionable
    with pytest.raises(ChangeRefusedError, match="is not actionable"):
        await node.coordinator.recover_now(view, finding)
    assert harness.writable() == [harness.master]


async def test_a_node_that_is_not_the_leader_recovers_nothing(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    node = nodes[0]
    harness.master.kill()
    view = await node.view()
    node.lease = None  # type: ignore[assignment]
    with pytest.raises(ChangeRefusedError, match="is not the leader"):
        await node.recover(view)
    node.coordinator.start_due_recoveries(view)
    assert not node.coordinator.busy_clusters
    assert await node.recoveries() == ()


# Fencing the old master (rule 12)


async def test_a_deposed_master_is_fenced_at_first_contact_and_the_loss_is_reported(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """The old master comes back with a transaction that no other server has."""
    node = nodes[0]
    login = login_of(harness.topology)
    harness.master.kill()
    promoted = harness.server(await node.recover())
    harness.master.start()
    harness.master.execute("SET GLOBAL rpl_semi_sync_source_enabled = 0", "INSERT INTO app.t VALUES (99)")
    client = connect(harness.master, harness.topology.accounts.application)
    said = await fence_deposed(await harness.poll(harness.master), login, node.lease, node.store)
    assert "it is now read-only" in said
    assert f"it has 1 transaction that {promoted.key} lacks" in said
    assert harness.writable() == [promoted]
    assert harness.master.variable("super_read_only") == "1"
    with (
        pytest.raises(pymysql.OperationalError, match=r"Lost connection|gone away|closed"),
        client.cursor() as cursor,
    ):
        cursor.execute("SELECT 1")
    client.close()
    assert said in await node.step_messages(), "it is in the recovery's audit"
    again = await fence_deposed(await harness.poll(harness.master), login, node.lease, node.store)
    assert again == "", "it is reported only once"
    harness.master.execute("SET GLOBAL read_only = 0")
    third = await fence_deposed(await harness.poll(harness.master), login, node.lease, node.store)
    assert "was writable: made read-only again" in third
    assert harness.writable() == [promoted]


async def test_a_server_that_is_not_deposed_is_not_fenced(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    seen = await harness.poll(harness.master)
    assert await fence_deposed(seen, login_of(harness.topology), nodes[0].lease, nodes[0].store) == ""
    assert harness.writable() == [harness.master]


async def test_a_promoted_server_that_dies_next_is_recovered_too(
    harness: RecoveryHarness, nodes: list[CoordinatorNode]
) -> None:
    """The second of two consecutive failovers is as well protected as the first."""
    node = nodes[0]
    harness.master.kill()
    promoted = harness.server(await node.recover())
    (third,) = (server for server in harness.replicas if server is not promoted)
    wait_until(lambda: replicates_from(third, promoted))
    wait_until(lambda: promoted.status("Rpl_semi_sync_source_clients") == "1")
    promoted.execute("INSERT INTO app.t VALUES (2)")
    harness.seen = {}
    await harness.poll_all()
    await node.store.recoveries.acknowledge(RecoveryFilter(), owner="t", comment="t", at=utc_now())
    node.order = replace(node.order, failed=promoted.key, seen=tuple(harness.seen.values()))
    promoted.kill()
    assert await node.recover() == third.key
    assert harness.rows(third) == {1, 2}
    assert harness.writable() == [third]
