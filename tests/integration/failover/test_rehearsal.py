"""A rehearsal predicts what happens when the master is killed."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import Any

import pytest

from services.changes.journal.explanation import read_explanation, replay
from services.changes.journal.plans import PLAN_KIND, decode_steps
from services.host.times import utc_now
from services.model.records.registrations import RecoveriesDisabled
from services.planning.plan import Step
from services.recovery.failover.outlook import (
    Outlook,
    RecoveryBlockers,
    build_outlook,
    simulate_master_failure,
)
from tests.conftest import MakeTopology
from tests.support.nodes.live_node import CLUSTER, LiveNode, live_node


def rehearse_failover(node: LiveNode) -> Outlook:
    topology = node.inventory.topology(time.monotonic())
    (cluster,) = topology.clusters
    supposed = simulate_master_failure(cluster, topology, node.settings)
    return build_outlook(supposed, node.settings, RecoveryBlockers(acting="this one"))


def step_summaries(steps: tuple[Step, ...]) -> list[tuple[Any, ...]]:
    """Summarize the steps in sorted order, because the steps of one stage run concurrently."""
    return sorted((step.kind.value, step.instance, step.source, step.semi_sync_replica) for step in steps)


async def journalled_steps(node: LiveNode) -> tuple[Step, ...]:
    """Return the steps that the recovery planned, from its journal."""
    (recovery,) = await node.recoveries()
    entries = await node.store.journal.entries(recovery.uid)
    plans = [entry.detail for entry in entries if entry.kind == PLAN_KIND]
    return tuple(step for plan in plans for step in _steps_of(plan))


def _steps_of(plan: str) -> tuple[Step, ...]:
    return decode_steps(json.loads(plan)["steps"])


@pytest.mark.parametrize("make", ["make_topology", "make_mariadb_topology"])
async def test_the_recovery_runs_the_rehearsed_steps(
    make: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    topology = request.getfixturevalue(make)(replicas=3)
    async with live_node(topology, tmp_path, RecoveryPeriodBlockSeconds=600) as node:
        outlook = rehearse_failover(node)
        assert outlook.hindrances == ()
        assert outlook.supposed.rehearsal is not None
        assert outlook.supposed.finding is not None
        topology.master.kill()
        await node.until(lambda: node.promoted_to)
        assert node.promoted_to == [outlook.successor]
        (recovery,) = await node.recoveries()
        while recovery.is_running:
            await asyncio.sleep(0.05)
            (recovery,) = await node.recoveries()
        assert recovery.analysis_entry.analysis == outlook.supposed.finding.analysis
        assert step_summaries(await journalled_steps(node)) == step_summaries(
            outlook.supposed.rehearsal.steps
        )

        entries = await node.store.journal.entries(recovery.uid)
        explained = read_explanation(entries)
        (decision,) = explained.decisions
        assert replay(decision)[1] == "", "a replay gives the same decision"
        assert decision.candidate == outlook.successor
        done = [run.step.number for run in explained.steps]
        assert sorted(done) == sorted(step.number for step in await journalled_steps(node))
        assert all(run.took >= 0 and not run.error for run in explained.steps)
        assert any("unreachable" in text for run in explained.steps for text in run.saw), (
            "the master was rechecked"
        )

        await node.until(lambda: node.has_polled(outlook.successor))
        held = await node.store.recoveries.holding(utc_now())
        assert [holding.uid for holding in held] == [recovery.uid], (
            "the next one is blocked, and the overview says so"
        )


@pytest.mark.long
async def test_a_cluster_is_not_recovered_while_disabled_and_then_runs_its_own_hooks(
    make_topology: MakeTopology, tmp_path: Path
) -> None:
    topology, ran = make_topology(replicas=2), tmp_path / "ran"
    hooks = {
        "PostFailoverProcesses": [f"echo all >> {ran}"],
        "ClusterSettings": {
            str(topology.master.key): {"PostFailoverProcesses": [f"echo own {{failedHost}} >> {ran}"]}
        },
    }
    async with live_node(topology, tmp_path, **hooks) as node:
        off = RecoveriesDisabled(cluster_id=CLUSTER, owner="ann", reason="disks")
        await node.store.registrations.disable_recoveries(off)
        await node.coordinator.synchronise()
        topology.master.kill()
        await node.until(lambda: node.messages_containing("are disabled by ann (disks)"))
        await asyncio.sleep(2)  # a recovery would take less
        assert node.promoted_to == []
        assert await node.store.registrations.enable_recoveries(CLUSTER)
        await node.until(lambda: node.promoted_to)
        await node.until(ran.exists)
        assert ran.read_text() == f"own {topology.master.key.hostname}\n"
