"""What a rehearsal says is what then happens when the master is killed."""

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


def rehearsed(node: LiveNode) -> Outlook:
    topology = node.inventory.topology(time.monotonic())
    (cluster,) = topology.clusters
    supposed = simulate_master_failure(cluster, topology, node.settings)
    return build_outlook(supposed, node.settings, RecoveryBlockers(acting="this one"))


def in_short(steps: tuple[Step, ...]) -> list[tuple[Any, ...]]:
    """Steps of one stage are done side by side: their order says nothing."""
    return sorted((step.kind.value, step.instance, step.source, step.semi_sync_replica) for step in steps)


async def planned(node: LiveNode) -> tuple[Step, ...]:
    """The steps that the recovery journalled."""
    (recovery,) = await node.recoveries()
    entries = await node.store.journal.entries(recovery.uid)
    plans = [entry.detail for entry in entries if entry.kind == PLAN_KIND]
    return tuple(step for plan in plans for step in _steps_of(plan))


def _steps_of(plan: str) -> tuple[Step, ...]:
    return decode_steps(json.loads(plan)["steps"])


@pytest.mark.parametrize("make", ["make_topology", "make_mariadb_topology"])
async def test_the_rehearsed_steps_are_those_of_the_recovery(
    make: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    topology = request.getfixturevalue(make)(replicas=3)
    async with live_node(topology, tmp_path, RecoveryPeriodBlockSeconds=600) as node:
        outlook = rehearsed(node)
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
        assert in_short(await planned(node)) == in_short(outlook.supposed.rehearsal.steps)

        entries = await node.store.journal.entries(recovery.uid)
        explained = read_explanation(entries)
        (decision,) = explained.decisions
        assert replay(decision)[1] == "", "decided again on the recorded servers"
        assert decision.candidate == outlook.successor
        done = [run.step.number for run in explained.steps]
        assert sorted(done) == sorted(step.number for step in await planned(node))
        assert all(run.took >= 0 and not run.error for run in explained.steps)
        assert any("unreachable" in text for run in explained.steps for text in run.saw), (
            "the master was dialled"
        )

        await node.until(lambda: node.knows(outlook.successor))
        held = await node.store.recoveries.holding(utc_now())
        assert [one.uid for one in held] == [recovery.uid], (
            "the next one is blocked, and the overview says so"
        )


async def test_a_cluster_is_left_alone_while_it_is_switched_off_and_has_hooks_of_its_own(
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
        await node.until(lambda: node.heard("are disabled by ann (disks)"))
        await asyncio.sleep(2)  # a healthy node recovers in less
        assert node.promoted_to == []
        assert await node.store.registrations.enable_recoveries(CLUSTER)
        await node.until(lambda: node.promoted_to)
        await node.until(ran.exists)
        assert ran.read_text() == f"own {topology.master.key.hostname}\n"
