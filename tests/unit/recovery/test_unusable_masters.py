"""A master that is up but unusable is replaced only if configured, and is set read-only once per failure."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.analysis import AnalysisPolicy, analyze
from services.changes.cluster_view import ClusterView
from services.model.instance import Instance, ThreadState
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.planning.failover.failover_plan import plan_freeze, prepend_read_only_step
from services.planning.step_kinds import StepKind
from services.recovery import preconditions as module
from services.recovery.preconditions import Preconditions
from tests.support.clock import FakeClock
from tests.unit.analysis.builders import CANNOT_CONNECT, NOW, key, server
from tests.unit.recovery.builders import checks_with, why_not

CODE = "MasterCutOffFromReplicas"
WANTED = {"ReplaceLivingMasterAfterSeconds": {CODE: 5}}


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> FakeClock:
    clock = FakeClock(1000.0)
    monkeypatch.setattr(module, "time", clock)
    return clock


def cut_off_view(master_has: str = "u:1-9", replica_has: str = "u:1-9") -> ClusterView:
    uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
    master = server("m", uptime_seconds=999, executed_gtid_set=master_has.replace("u", uuid))
    replica = server("a", "m", CANNOT_CONNECT, executed_gtid_set=replica_has.replace("u", uuid))
    return _view(master, replica)


def _view(*servers: Instance) -> ClusterView:
    topology = derive(servers, [ClusterIdentity(id="c1", master_key=key("m"))], TreePolicy(), NOW)
    (cluster,) = topology.clusters
    findings = tuple(
        finding for finding in analyze(topology, AnalysisPolicy()) if finding.analysis.value == CODE
    )
    return ClusterView(cluster=cluster, instances=topology.instances_of(cluster), findings=findings)


def why_not_after(checks: Preconditions, clock: FakeClock, seconds: float) -> str:
    clock.now += seconds
    return why_not(checks, cut_off_view())


def test_an_unconfigured_failure_is_only_reported(clock: FakeClock) -> None:
    assert f'add "{CODE}" to ReplaceLivingMasterAfterSeconds' in why_not_after(checks_with(), clock, 99)
    other = checks_with(ReplaceLivingMasterAfterSeconds={"MasterWithStuckCommits": 1})
    assert "only reported" in why_not_after(other, clock, 99)


def test_the_failure_must_last_for_the_configured_time(clock: FakeClock) -> None:
    checks = checks_with(**WANTED)
    assert "has not lasted 5 s yet" in why_not_after(checks, clock, 0)
    assert "has not lasted 5 s yet" in why_not_after(checks, clock, 4)
    assert why_not_after(checks, clock, 1) == ""


def test_only_one_replacement_is_attempted_per_failure(clock: FakeClock) -> None:
    checks, view = checks_with(**WANTED), cut_off_view()
    why_not(checks, view)
    assert why_not_after(checks, clock, 5) == ""
    checks.begun(view.findings[0])
    assert "orchestray -c recover -i m:3306" in why_not_after(checks, clock, 1)
    checks.healthy({key("m")})
    assert "has not lasted" in why_not_after(checks, clock, 0)
    assert why_not_after(checks, clock, 5) == ""


def test_a_master_with_transactions_that_no_replica_has_is_not_replaced(clock: FakeClock) -> None:
    checks = checks_with(**WANTED)
    why_not(checks, cut_off_view())
    clock.now += 5
    assert "transactions that no replica has" in why_not(checks, cut_off_view(master_has="u:1-10"))
    assert why_not(checks, cut_off_view(replica_has="u:1-10")) == ""


def test_the_master_is_set_read_only_before_the_io_threads_are_stopped() -> None:
    replicas = [server("a", "m"), replace(server("b", "m"), receiver_state=ThreadState.STOPPED)]
    plan = prepend_read_only_step(plan_freeze("c", server("m"), replicas))
    assert [(step.number, step.stage, step.kind) for step in plan.steps] == [
        (1, 1, StepKind.FENCE_LIVE_MASTER),
        (2, 2, StepKind.STOP_RECEIVER),
        (3, 2, StepKind.STOP_RECEIVER),
    ]
    assert plan.steps[0].required
    assert plan.steps[0].undo
