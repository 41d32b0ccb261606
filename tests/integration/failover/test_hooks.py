"""Hooks in real recoveries: when they run, which values they receive, and what happens if they fail.

The order is orchestrator's. Unlike there, a failing or hanging hook neither blocks the cluster nor is waited
for indefinitely.
"""

from __future__ import annotations

import asyncio
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.changes.errors import ChangeRefusedError
from services.changes.journal.store_journal import FACTS_KIND
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from services.store.clusters import StoredCluster
from services.store.store import Store
from tests.integration.failover.coordinator_node import CoordinatorNode, leader_options
from tests.integration.failover.leader_scenario import LeaderScenario
from tests.support.changes.leader_process import CLUSTER
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import state_of
from tests.support.waiting import wait_until, wait_until_async

_PROBE_SCRIPT = """
import os, sys
import pymysql
host, port, user, password, out, event = sys.argv[1:]
connection = pymysql.connect(host=host, port=int(port), user=user, password=password, ssl_disabled=True,
                             cursorclass=pymysql.cursors.DictCursor)
cursor = connection.cursor()
cursor.execute("SELECT @@global.read_only AS ro")
read_only = cursor.fetchone()["ro"]
cursor.execute("SHOW REPLICA STATUS")
receives = (cursor.fetchone() or {}).get("Replica_IO_Running")
with open(out, "a") as file:
    known = os.environ["ORC_FAILED_PORT"], os.environ.get("ORC_SUCCESSOR_PORT")
    print(event, *known, read_only, receives, file=file)
"""
"""A hook script that logs its event, the failed and successor ports, read_only and the IO thread state."""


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


class HookedNode:
    """A node whose hooks append their event, and anything else they echo, to one file."""

    def __init__(self, node: CoordinatorNode, folder: Path) -> None:
        self.node = node
        self.folder = folder
        self.noted = folder / "noted"

    def note(self, text: str) -> str:
        return f"echo {text} >>{self.noted}"

    def lines(self) -> list[str]:
        return self.noted.read_text().splitlines() if self.noted.exists() else []

    async def wait_for_line(self, line: str) -> None:
        describe = f"{line!r} in the notes"
        await wait_until_async(lambda: line in self.lines(), 20, lambda: f"{describe}: {self.lines()}")

    def probe(self, server: str, event: str) -> str:
        """Return a hook command that logs a server's state, to show whether it has been changed yet."""
        script = self.folder / "look.py"
        script.write_text(_PROBE_SCRIPT)
        account = self.node.harness.topology.accounts.orchestray
        return f"{sys.executable} {script} {server} {account.user} '{account.password}' {self.noted} {event}"

    async def step_messages(self) -> list[str]:
        return await self.node.step_messages()


MakeHookedNode = Callable[..., HookedNode]


@pytest.fixture
async def hooked(harness: RecoveryHarness, tmp_path: Path) -> AsyncIterator[MakeHookedNode]:
    """Yield a factory that is called as ``hooked(lambda h: {"PreFailoverProcesses": […]})``."""
    order = leader_options(harness, tmp_path)
    store = await Store.open(order.database)
    await store.clusters.create(StoredCluster(id=CLUSTER, master_key=order.failed))
    created: list[CoordinatorNode] = []

    def make(hooks: Callable[[HookedNode], dict[str, Any]]) -> HookedNode:
        hooked = HookedNode(None, tmp_path)  # type: ignore[arg-type]
        hooked.node = CoordinatorNode(harness, order, store)
        settings = tuple(hooks(hooked).items())
        hooked.node = CoordinatorNode(harness, replace(order, settings=settings), store)
        hooked.node.coordinator._preconditions.recoveries_enabled = True
        created.append(hooked.node)
        return hooked

    yield make
    for node in created:
        await node.coordinator.stop()
    await store.close()


def all_hooks(h: HookedNode) -> dict[str, Any]:
    return {
        "OnFailureDetectionProcesses": [
            h.note("detection {failureType} {failedHost}:{failedPort} {countSlaves}")
        ],
        "PreFailoverProcesses": [
            h.note("pre {isSuccessful} {successorHost} {failureClusterAlias} {autoMasterRecovery}"),
            h.probe(f"127.0.0.1 {h.node.harness.replicas[0].port}", "pre"),
        ],
        "FenceProcesses": [
            h.note("fence {failedHost}:{failedPort} {successorHost}:{successorPort}"),
            h.probe("{successorHost} {successorPort}", "fence"),
        ],
        "PostMasterFailoverProcesses": [h.probe("{successorHost} {successorPort}", "post-master")],
        "PostFailoverProcesses": [
            h.note("post {isSuccessful} {instanceType} {lostReplicas} {successorAlias} {recoveryUID}")
        ],
        "PostUnsuccessfulFailoverProcesses": [h.note("unsuccessful")],
    }


async def test_failover_hooks_run_in_order_and_receive_their_placeholders(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(all_hooks)
    harness.master.kill()
    view = await h.node.view()
    named = tuple(replace(instance, instance_alias=f"db{instance.key.port}") for instance in view.instances)
    h.node.coordinator.start_due_recoveries(replace(view, instances=named))
    await wait_until_async(lambda: sum(line.startswith("post") for line in h.lines()) == 2, 30)
    (recovery,) = await h.node.recoveries()
    failed, promoted = harness.master.key, recovery.successor_key
    assert recovery.successor_alias == f"db{promoted.port}"
    lines = h.lines()
    assert f"detection DeadMaster {failed} 2" in lines
    lines.remove(f"detection DeadMaster {failed} 2")  # it runs concurrently, so its position varies
    assert lines == [
        f"pre false {{successorHost}} {failed} false",
        f"pre {failed.port} None 1 Connecting",  # nothing is stopped yet
        f"fence {failed} {promoted}",
        f"fence {failed.port} {promoted.port} 1 No",  # stopped, not writable yet
        f"post-master {failed.port} {promoted.port} 0 None",  # writable, and no longer a replica
        f"post true master db{promoted.port} {recovery.uid}",
    ]
    await wait_until_async(lambda: _has_step_message(h, "PostFailoverProcesses 1 of 1 ended"), 10)
    said = await h.step_messages()
    for key in ("PreFailoverProcesses 1 of 2", "FenceProcesses 2 of 2", "PostMasterFailoverProcesses 1 of 1"):
        assert any(line.startswith(f"{key} started: ") for line in said)
        assert any(line.startswith(f"{key} ended in ") and "exit code 0" in line for line in said)
    audit = await h.node.store.audit.page(instance=failed)
    assert {entry.type for entry in audit} == {"on-failure-detection", "begin-downtime"}  # the master is lost
    assert any("OnFailureDetectionProcesses 1 of 1 ended" in entry.message for entry in audit)


async def _has_step_message(h: HookedNode, what: str) -> bool:
    return any(what in line for line in await h.step_messages())


@pytest.mark.long
async def test_detection_hooks_run_once_even_if_the_recovery_is_retried(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    """A detection hook that hangs does not delay the recovery."""
    h = hooked(
        lambda h: {
            "OnFailureDetectionProcesses": [h.note("detection"), "sleep 300"],
            "PreFailoverProcesses": [h.note("pre"), f"test -e {h.folder}/go"],
            "PostFailoverProcesses": [h.note("post")],
        }
    )
    harness.master.kill()
    view = await h.node.view()
    h.node.coordinator.start_due_recoveries(view)
    await h.wait_for_line("pre")
    await wait_until_async(lambda: not h.node.coordinator.busy_clusters, 20)
    (h.folder / "go").touch()
    other = CoordinatorNode(harness, h.node.order, h.node.store)  # as after a restart
    other.coordinator._preconditions.recoveries_enabled = True
    other.coordinator.start_due_recoveries(view)
    await h.wait_for_line("post")
    assert sorted(h.lines()) == ["detection", "post", "pre", "pre"]
    await other.coordinator.stop()


async def test_a_failing_pre_failover_hook_aborts_the_recovery_without_changes(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    """Unlike in orchestrator, the cluster is not blocked, and the recovery is soon retried."""
    h = hooked(
        lambda h: {
            "PreFailoverProcesses": [f"test -e {h.folder}/go", h.note("pre")],
            "FenceProcesses": [h.note("fence")],
            "PostFailoverProcesses": [h.note("post")],
            "PostUnsuccessfulFailoverProcesses": [h.note("unsuccessful")],
        }
    )
    harness.master.kill()
    view = await h.node.view()
    before = harness.state()
    with pytest.raises(ChangeRefusedError, match="PreFailoverProcesses 1 of 2: exit code 1"):
        await h.node.recover(view)
    assert harness.state() == before
    assert h.lines() == []
    (recovery,) = await h.node.recoveries()
    assert not recovery.is_running
    assert not recovery.is_successful
    assert recovery.blocked_until == ""
    assert {entry.kind for entry in await h.node.store.journal.entries(recovery.uid)} == {FACTS_KIND}, (
        "nothing was begun"
    )
    assert any(
        "PreFailoverProcesses 1 of 2 ended" in line and "exit code 1" in line
        for line in await h.step_messages()
    )
    (h.folder / "go").touch()
    until = time.monotonic() + 1.1  # the pause after a first failure is a second
    await wait_until_async(lambda: time.monotonic() > until)
    h.node.coordinator.start_due_recoveries(await h.node.view())
    await h.wait_for_line("post")
    assert h.lines() == ["pre", "fence", "post"]
    assert len(harness.writable()) == 1


@pytest.mark.long
async def test_a_hanging_pre_failover_hook_is_killed_and_aborts_the_recovery(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(
        lambda h: {
            "PreFailoverProcesses": [f"sleep 300 & echo $! >{h.folder}/pid; wait"],
            "HookTimeoutSeconds": 1,
        }
    )
    harness.master.kill()
    view = await h.node.view()
    before = harness.state()
    with pytest.raises(ChangeRefusedError, match="took longer than 1 s"):
        await h.node.recover(view)
    assert harness.state() == before
    child = Path(f"/proc/{(h.folder / 'pid').read_text().strip()}/stat")
    wait_until(lambda: not child.exists() or child.read_text().rpartition(")")[2].split()[0] in "ZX", 5)


@pytest.mark.long
async def test_a_master_that_is_back_after_a_long_hook_is_not_replaced(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(
        lambda h: {
            "PreFailoverProcesses": [
                h.note("pre"),
                f"sleep 1.1; until test -e {h.folder}/go; do sleep 0.02; done",
            ]
        }
    )
    harness.master.kill()
    recovering = asyncio.ensure_future(h.node.recover())
    await h.wait_for_line("pre")
    await asyncio.to_thread(harness.master.start)
    (h.folder / "go").touch()
    with pytest.raises(ChangeRefusedError, match="is reachable again"):
        await recovering
    assert harness.writable() == [harness.master]


def waiting_hooks(h: HookedNode) -> dict[str, Any]:
    """Return hook settings in which the pre-failover hook waits until the test creates the file ``go``."""
    return {
        "PreFailoverProcesses": [h.note("pre"), f"until test -e {h.folder}/go; do sleep 0.02; done"],
        "PostFailoverProcesses": [h.note("post")],
        "PostUnsuccessfulFailoverProcesses": [h.note("unsuccessful")],
    }


@pytest.mark.long
@pytest.mark.parametrize("preferred", [0, 1])
async def test_a_candidate_registered_during_a_long_hook_is_promoted(
    preferred: int, harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(waiting_hooks)
    harness.master.kill()
    recovering = asyncio.ensure_future(h.node.recover())
    await h.wait_for_line("pre")
    h.node.events.registered[harness.replicas[preferred].key] = "prefer"
    (h.folder / "go").touch()
    assert await recovering == harness.replicas[preferred].key


async def test_a_recovery_can_be_cancelled_while_its_hook_runs(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    """It does not restart automatically, but it can still be requested."""
    h = hooked(waiting_hooks)
    coordinator = h.node.coordinator
    harness.master.kill()
    view = await h.node.view()
    before = harness.state()
    coordinator.start_due_recoveries(view)
    await h.wait_for_line("pre")
    (recovery,) = await h.node.recoveries()
    assert not await coordinator.cancel("1:another", "ann")
    assert await coordinator.cancel(recovery.uid, "ann")
    await wait_until_async(lambda: not coordinator.busy_clusters, 20)
    assert harness.state() == before
    (recovery,) = await h.node.recoveries()
    assert not recovery.is_running
    assert "cancelled by ann" in recovery.all_errors[0]
    ((_, why),) = coordinator.start_due_recoveries(view)
    assert f"are disabled by ann (the recovery of {harness.master.key} was cancelled) until" in why
    assert not coordinator.busy_clusters
    assert not await coordinator.cancel(recovery.uid, "ann")
    (h.folder / "go").touch()
    promoted = await h.node.recover(view)
    assert harness.writable() == [harness.server(promoted)]
    assert "unsuccessful" not in h.lines()


@pytest.mark.long
async def test_disabling_recoveries_during_a_long_hook_aborts_the_recovery(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(waiting_hooks)
    harness.master.kill()
    view = await h.node.view()
    before = harness.state()
    h.node.coordinator.start_due_recoveries(view)
    await h.wait_for_line("pre")
    await h.node.store.registrations.disable_recoveries()
    await h.node.coordinator.synchronise()
    (h.folder / "go").touch()
    await wait_until_async(lambda: not h.node.coordinator.busy_clusters, 20)
    assert harness.state() == before
    (recovery,) = await h.node.recoveries()
    assert "recoveries are globally disabled" in recovery.all_errors[0]


async def test_a_failing_required_fence_hook_rolls_the_recovery_back(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(
        lambda h: {
            "FenceProcesses": [
                h.note("fence {successorHost}"),
                "echo no power >&2; exit 7",
                h.note("not run"),
            ],
            "PostFailoverProcesses": [h.note("post")],
            "PostUnsuccessfulFailoverProcesses": [h.note("unsuccessful {isSuccessful} {successorHost}")],
        }
    )
    harness.master.kill()
    view = await h.node.view()
    before = harness.state()
    with pytest.raises(ChangeRefusedError, match="FenceProcesses 2 of 3: exit code 7"):
        await h.node.recover(view)
    await h.wait_for_line("unsuccessful false {successorHost}")
    assert h.lines() == ["fence 127.0.0.1", "unsuccessful false {successorHost}"]
    assert harness.state() == before
    assert harness.writable() == []
    (recovery,) = await h.node.recoveries()
    assert recovery.blocked_until == ""
    assert any("exit code 7; output: no power" in line for line in await h.step_messages())


@pytest.mark.long
async def test_a_failing_optional_fence_hook_is_recorded_and_the_failover_continues(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(
        lambda h: {
            "FenceProcesses": ["exit 7", h.note("second")],
            "FenceProcessesRequired": False,
            "PostFailoverProcesses": [h.note("post")],
        }
    )
    harness.master.kill()
    promoted = await h.node.recover()
    await h.wait_for_line("post")
    assert h.lines() == ["second", "post"]
    assert harness.writable() == [harness.server(promoted)]
    (recovery,) = await h.node.recoveries()
    assert recovery.is_successful
    assert recovery.all_errors == (
        f"{harness.master.key} was not fenced: FenceProcesses 1 of 2: exit code 7",
    )


@pytest.mark.long
async def test_a_master_that_returns_during_the_fence_hook_is_set_read_only(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    """The fence hook reports success, but the old master is running."""
    h = hooked(
        lambda h: {"FenceProcesses": [h.note("fence"), f"until test -e {h.folder}/go; do sleep 0.02; done"]}
    )
    harness.master.kill()
    recovering = asyncio.ensure_future(h.node.recover())
    await h.wait_for_line("fence")
    await asyncio.to_thread(harness.master.start)
    (h.folder / "go").touch()
    promoted = await recovering
    assert harness.writable() == [harness.server(promoted)]
    assert harness.master.variable("super_read_only") == "1"


@pytest.mark.long
async def test_unsuccessful_failover_hooks_run_after_a_refusal_but_not_after_a_block(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(
        lambda h: {
            "PostUnsuccessfulFailoverProcesses": [h.note("unsuccessful {failureType} {successorHost}")],
            "PreFailoverProcesses": [h.note("pre")],
        }
    )
    gone, _ = harness.replicas
    harness.master.kill()
    gone.kill()
    with pytest.raises(ChangeRefusedError, match="rule 3"):
        await h.node.recover()
    await h.wait_for_line("unsuccessful DeadMasterAndSomeReplicas {successorHost}")
    gone.start()
    wait_until(lambda: state_of(gone)["receives"])
    view = await h.node.view()
    await h.node.recover(view)
    before = h.lines()
    other = CoordinatorNode(harness, h.node.order, h.node.store)
    other.coordinator._preconditions.recoveries_enabled = True
    other.coordinator.start_due_recoveries(view)
    await wait_until_async(lambda: any("blocked" in line for line in other.events.messages), 20)
    await wait_until_async(lambda: not other.coordinator.busy_clusters, 20)
    await other.coordinator.stop()
    assert h.lines() == before


@pytest.mark.long
@pytest.mark.parametrize("required", [True, False])
async def test_recover_lite_skips_all_hooks_except_required_fence_hooks(
    required: bool, harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    h = hooked(lambda h: {**all_hooks(h), "FenceProcessesRequired": required})
    harness.master.kill()
    view = await h.node.view()
    finding = next(entry for entry in view.findings if entry.analyzed_instance_key == harness.master.key)
    promoted = await h.node.coordinator.recover_now(view, finding, skip_hooks=True)
    assert harness.writable() == [harness.server(promoted)]
    await wait_until_async(lambda: _has_detection(h), 10)
    assert [line.split()[0] for line in h.lines()] == (["fence", "fence"] if required else [])


async def _has_detection(h: HookedNode) -> bool:
    return bool(await h.node.store.detections.page(now="2026-11-23T08:00:00Z"))


@pytest.mark.long
async def test_a_recovery_does_not_wait_for_its_post_failover_hooks(
    harness: RecoveryHarness, hooked: MakeHookedNode
) -> None:
    """The cluster is unlocked and the caller gets its reply while the hooks still run."""
    h = hooked(
        lambda h: {
            "PostMasterFailoverProcesses": [f"until test -e {h.folder}/go; do sleep 0.02; done"],
            "PostFailoverProcesses": [h.note("post {successorPort}")],
        }
    )
    harness.master.kill()
    promoted = await h.node.recover()
    assert not h.node.coordinator.busy_clusters
    (recovery,) = await h.node.recoveries()
    assert not recovery.is_running
    assert h.lines() == []
    (h.folder / "go").touch()
    await h.wait_for_line(f"post {promoted.port}")


# The leader dies


@pytest.fixture
def scenario(shared: ReusableTopology, tmp_path: Path) -> LeaderScenario:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    harness.write(*range(1, 11))
    asyncio.run(harness.poll_all())
    harness.master.kill()
    order = leader_options(harness, tmp_path)

    async def record_cluster() -> None:
        store = await Store.open(order.database)
        await store.clusters.create(StoredCluster(id=CLUSTER, master_key=order.failed))
        await store.close()

    asyncio.run(record_cluster())
    return LeaderScenario(harness, order, tmp_path)


def logging_hooks(folder: Path) -> tuple[tuple[str, object], ...]:
    def note(text: str) -> list[str]:
        return [f"echo {text} >>{folder}/noted"]

    return (
        ("PreFailoverProcesses", note("pre")),
        ("FenceProcesses", note("fence {successorPort}")),
        ("PostMasterFailoverProcesses", note("post-master {failureType} {successorPort}")),
        ("PostFailoverProcesses", [*note("post {countReplicas} {recoveryUID}"), f"touch {folder}/done"]),
        ("PostUnsuccessfulFailoverProcesses", note("unsuccessful")),
    )


@pytest.mark.parametrize(
    ("ends_at", "when", "expected"),
    [
        pytest.param(
            "statement:SET GLOBAL read_only",
            "after",
            ["pre", "fence", "post-master", "post"],
            id="made writable",
        ),
        pytest.param(
            "statement:SET GLOBAL read_only",
            "before",
            ["pre", "fence", "pre", "fence", "post-master", "post", "unsuccessful"],
            id="fenced but not writable: all hooks run again",
        ),
        pytest.param("resolve", "after", ["pre", "fence", "post-master", "post"], id="ended, hooks not run"),
    ],
)
@pytest.mark.long
def test_the_next_term_runs_the_remaining_hooks_after_the_leader_dies(
    scenario: LeaderScenario, ends_at: str, when: str, expected: list[str]
) -> None:
    settings = logging_hooks(scenario.folder)
    code, _ = scenario.run(ends_at=ends_at, when=when, settings=settings)
    assert code == -signal.SIGKILL
    _, report = scenario.run(settings=settings, exit_after_file=scenario.folder / "done")
    assert report["error"] == ""
    promoted = scenario.assert_sound()
    lines = (scenario.folder / "noted").read_text().splitlines()
    # The hook of the abandoned recovery runs concurrently with the next recovery.
    assert sorted(line.split()[0] for line in lines) == sorted(expected)
    recoveries, _, said = scenario.store()
    assert f"post-master DeadMaster {promoted.port}" in lines
    assert any(
        line == f"post 2 {recovery.uid}"
        for line in lines
        for recovery in recoveries
        if recovery.is_successful
    )
    assert any("PostFailoverProcesses 2 of 2 ended" in line for line in said)
    third, _ = scenario.run(settings=settings)
    assert third == 0
    assert (scenario.folder / "noted").read_text().splitlines() == lines, "hooks are not run again"


@pytest.mark.long
def test_a_leader_that_dies_during_a_long_hook_leaves_nothing_changed(scenario: LeaderScenario) -> None:
    """The hook continues without the leader. The next term runs it again and recovers the cluster."""
    once = scenario.folder / "once"
    dying = (
        f"test -e {once} || {{ touch {once}; kill -9 $PPID; sleep 0.3; "
        f"echo alone >>{scenario.folder}/noted; }}"
    )
    hooks = (
        *logging_hooks(scenario.folder),
        ("PreFailoverProcesses", [dying, f"echo pre >>{scenario.folder}/noted"]),
    )
    before = scenario.harness.state()
    code, _ = scenario.run(settings=hooks)
    assert code == -signal.SIGKILL
    assert scenario.harness.state() == before
    _, report = scenario.run(settings=hooks, exit_after_file=scenario.folder / "done")
    assert report["error"] == ""
    scenario.assert_sound()
    recoveries, _, said = scenario.store()
    assert sorted(recovery.is_successful for recovery in recoveries) == [False, True]
    assert any("it was interrupted before a server was promoted" in line for line in said)
    lines = [line.split()[0] for line in (scenario.folder / "noted").read_text().splitlines()]
    assert lines == ["alone", "pre", "fence", "post-master", "post"]
