"""Planned takeovers as the Leader runs them: their hooks, and what follows when the new master fails."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.host.times import utc_now
from services.model.advice_kinds import AdviceKind
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, Recovery
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.changes.operation_runner import OperationRunner
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long

_HOOK_SETTINGS = (
    "PreGracefulTakeoverProcesses",
    "OnFailureDetectionProcesses",
    "PreFailoverProcesses",
    "PostMasterFailoverProcesses",
    "PostFailoverProcesses",
    "PostUnsuccessfulFailoverProcesses",
    "PostGracefulTakeoverProcesses",
)


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=2, semi_sync="lossless"))
    yield shared
    shared.stop()


@asynccontextmanager
async def _node_with_hooks(
    shared: ReusableTopology, folder: Path, **settings: object
) -> AsyncIterator[OperationRunner]:
    """Start a node whose hooks log their setting's name, ``ORC_COMMAND`` and the successor's port."""
    hook_log = folder / "noted"
    hooks = {key: [f"echo {key} $ORC_COMMAND $ORC_SUCCESSOR_PORT >>{hook_log}"] for key in _HOOK_SETTINGS}
    async with live_node(shared.topology(), folder, **{**hooks, **settings}) as node:
        yield OperationRunner(node)


def _hook_log_lines(folder: Path) -> list[str]:
    file = folder / "noted"
    return file.read_text().splitlines() if file.exists() else []


async def test_takeover_hooks_run_in_order(shared: ReusableTopology, tmp_path: Path) -> None:
    async with _node_with_hooks(shared, tmp_path) as operate:
        old, new = operate.servers[:2]
        await operate("graceful-master-takeover", old, new.key)
        await wait_until_async(
            lambda: len(_hook_log_lines(tmp_path)) == 6, 10, lambda: str(_hook_log_lines(tmp_path))
        )
    command = "graceful-master-takeover"
    assert _hook_log_lines(tmp_path) == [
        f"PreGracefulTakeoverProcesses {command} {new.port}",
        f"OnFailureDetectionProcesses {command}",
        f"PreFailoverProcesses {command}",
        f"PostMasterFailoverProcesses {command} {new.port}",
        f"PostFailoverProcesses {command} {new.port}",
        f"PostGracefulTakeoverProcesses {command} {new.port}",
    ]


@pytest.mark.parametrize("key", ["PreGracefulTakeoverProcesses", "PreFailoverProcesses"])
async def test_a_failing_pre_hook_aborts_the_takeover(
    shared: ReusableTopology, tmp_path: Path, key: str
) -> None:
    async with _node_with_hooks(shared, tmp_path, **{key: ["exit 3"]}) as operate:
        old, new = operate.servers[:2]
        before = old.variable("gtid_executed"), new.query("SHOW REPLICA STATUS")[0]["Source_Port"]
        with pytest.raises(ChangeRefusedError, match=f"{key} 1 of 1: exit code 3"):
            await operate("graceful-master-takeover", old, new.key)
        assert old.variable("read_only") == "0"
        assert before == (old.variable("gtid_executed"), old.port)
        assert old.query("SHOW REPLICA STATUS") == [], "nothing was prepared"
        (recovery,) = await operate.node.recoveries()
        assert (recovery.is_successful, recovery.is_active) == (False, False)
        assert not any(line.startswith("Post") for line in _hook_log_lines(tmp_path))


async def test_a_plan_that_changes_during_the_hooks_is_refused_as_changed(shared, tmp_path: Path) -> None:
    hook = f"touch {tmp_path}/began; until [ -e {tmp_path}/go ]; do sleep 0.05; done"
    async with _node_with_hooks(shared, tmp_path, PreGracefulTakeoverProcesses=[hook]) as operate:
        old, new, third = operate.servers
        shown = (await operate("graceful-master-takeover", old, new.key, dry_run=True)).plan.id
        takeover = asyncio.ensure_future(operate("graceful-master-takeover", old, new.key, plan=shown))
        await wait_until_async((tmp_path / "began").exists, 10, lambda: "the hook has not begun")
        third.execute("STOP REPLICA")
        third.execute("RESET REPLICA ALL")
        (tmp_path / "go").touch()
        with pytest.raises(ChangeRefusedError) as refused:
            await takeover
        assert (refused.value.kind, old.variable("read_only")) == (AdviceKind.PLAN_CHANGED, "0")


async def test_a_new_master_that_fails_at_once_is_recovered(shared: ReusableTopology, tmp_path: Path) -> None:
    """A planned takeover blocks no recovery, whatever the block period is."""
    async with _node_with_hooks(shared, tmp_path, RecoveryPeriodBlockSeconds=3600) as operate:
        old, new, third = operate.servers
        await operate("graceful-master-takeover-auto", old, new.key)
        new.kill()
        await operate.node.until(lambda: len(operate.node.promoted_to) == 2, 30)
        promoted = operate.node.promoted_to[-1]
        (last,) = [server for server in (old, third) if server.key == promoted]
        (other,) = [server for server in (old, third) if server is not last]
        wait_until(lambda: last.variable("read_only") == "0")
        wait_until(lambda: replicates_from(other, last))


async def test_a_forced_takeover_replaces_an_unreachable_master(
    shared: ReusableTopology, tmp_path: Path
) -> None:
    async with _node_with_hooks(shared, tmp_path, RecoverMasterClusterFilters=[]) as operate:
        old, new = operate.servers[:2]
        old.kill()
        await operate.node.until(lambda: not operate.node.seen(old.key).is_last_check_valid)
        store, resolve = operate.node.store.recoveries, operate.node.store.recoveries.resolve

        async def resolve_and_begin_elsewhere(*arguments, **more):
            store.resolve, ended = resolve, await resolve(*arguments, **more)
            entry = AnalysisEntry(
                analyzed_instance_key=InstanceKey("other", 1),
                analysis="DeadMaster",
                cluster_name="other",
                cluster_id="other",
            )
            await store.begin(
                Recovery(uid="1:other", analysis_entry=entry, recovery_start_timestamp=utc_now(), term=1)
            )
            return ended

        store.resolve = resolve_and_begin_elsewhere  # the newest recovery is not the one to return
        done = await operate("force-master-takeover", old, new.key)
        assert done.recovery is not None
        assert done.recovery.successor_key == done.plan.successor == new.key
        assert new.variable("read_only") == "0"


async def test_a_forced_failover_demotes_a_reachable_master_to_a_replica(
    shared: ReusableTopology, tmp_path: Path
) -> None:
    async with _node_with_hooks(shared, tmp_path) as operate:
        old = operate.servers[0]
        done = await operate("force-master-failover", old)
        new = next(server for server in operate.servers if server.key == done.plan.successor)
        assert (old.variable("super_read_only"), new.variable("read_only")) == ("1", "0")
        wait_until(lambda: replicates_from(old, new))


async def test_a_master_that_dies_during_the_hooks_is_recovered(
    shared: ReusableTopology, tmp_path: Path
) -> None:
    master = shared.topology().master
    async with _node_with_hooks(
        shared, tmp_path, PreGracefulTakeoverProcesses=[f"kill -KILL {master.pid}; sleep 0.5"]
    ) as operate:
        with pytest.raises(ChangeRefusedError):
            await operate("graceful-master-takeover-auto", operate.servers[0])
        await operate.node.until(lambda: operate.node.promoted_to, 30)
        promoted = operate.node.promoted_to[-1]
        (new,) = [server for server in operate.servers[1:] if server.key == promoted]
        wait_until(lambda: new.variable("read_only") == "0")
