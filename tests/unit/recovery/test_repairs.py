"""When a recovery that promotes no server starts, and what blocks it. No server is reachable."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from services.analysis import AnalysisCode, AnalysisPolicy, RecoveryKind, analyze
from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.config import settings_for_demo
from services.host.times import utc_now
from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.recovery.coordinator import Coordinator
from services.registrations.own_downtimes import begin_downtime
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.support.changes.coordinators import RecordingObserver, build_coordinator
from tests.unit.planning.builders import key, master, replica

_WAITING: dict[str, Any] = {
    "semi_sync_master_enabled": True,
    "semi_sync_master_status": True,
    "semi_sync_master_wait_count": 1,
    "binlog_coordinates_stale_seconds": 100.0,
}


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "o.db")
    yield store
    await store.close()


def view_of(*instances: Instance) -> ClusterView:
    seen = [
        replace(instance, checked_at=99.0, last_check_outcome=_outcome(instance)) for instance in instances
    ]
    topology = derive(seen, [ClusterIdentity(id="c1", master_key=key("m"))], TreePolicy(), 100.0)
    [cluster] = topology.clusters
    findings = analyze(topology, AnalysisPolicy(enforce_exact_semi_sync=True), 100.0)  # type: ignore[arg-type]
    return ClusterView(cluster=cluster, instances=topology.instances_of(cluster), findings=findings)


def _outcome(instance: Instance) -> CheckOutcome:
    return CheckOutcome.REFUSED if instance.last_check_error else CheckOutcome.OK


DEAD: dict[str, Any] = {"last_check_error": "connection refused", "seen_at": 90.0}


def orphan(name: str, source: str) -> Instance:
    return replica(name, master_key=key(source), receiver_state=ThreadState.OTHER, last_io_errno=2003)


async def coordinator_on(
    store: Store, tmp_path: Path, **settings: Any
) -> tuple[Coordinator, RecordingObserver]:
    loaded = settings_for_demo(tmp_path / "o.db", overrides=settings).settings
    observer = RecordingObserver()
    coordinator = build_coordinator(store, settings=lambda: loaded, observer=observer)
    await coordinator.synchronise()
    return coordinator, observer


def code_of(view: ClusterView, name: str) -> tuple[AnalysisCode, RecoveryKind]:
    return next((f.analysis, f.recovery) for f in view.findings if f.analyzed_instance_key == key(name))


async def test_a_locked_semi_sync_master_is_not_recovered_if_the_setting_is_off(
    store: Store, tmp_path: Path
) -> None:
    coordinator, _ = await coordinator_on(store, tmp_path)
    view = view_of(master(**_WAITING), replica("a", receiver_state=ThreadState.RUNNING, semi_sync_priority=1))
    assert code_of(view, "m") == (AnalysisCode.LOCKED_SEMI_SYNC_MASTER, RecoveryKind.LOCKED_SEMI_SYNC)
    assert "RecoverLockedSemiSyncMaster is false" in dict(coordinator.start_due_recoveries(view))[key("m")]
    assert await store.recoveries.page(RecoveryFilter(), now=utc_now()) == ()
    await coordinator.stop()


def test_a_mariadb_master_has_an_implicit_wait_count_of_one() -> None:
    mariadb = {"version": "11.8.2-MariaDB", "semi_sync_master_wait_count": 0}
    view = view_of(master(**{**_WAITING, **mariadb}), replica("a", receiver_state=ThreadState.RUNNING))
    assert code_of(view, "m")[0] is AnalysisCode.LOCKED_SEMI_SYNC_MASTER


async def test_intermediate_master_recovery_has_its_own_cluster_filter(store: Store, tmp_path: Path) -> None:
    coordinator, _ = await coordinator_on(store, tmp_path, RecoverMasterClusterFilters=["*"])
    view = view_of(master(), replica("x", **DEAD), orphan("a", "x"), orphan("b", "x"))
    assert code_of(view, "x") == (
        AnalysisCode.DEAD_INTERMEDIATE_MASTER,
        RecoveryKind.DEAD_INTERMEDIATE_MASTER,
    )
    why = dict(coordinator.start_due_recoveries(view))[key("x")]
    assert why.startswith("RecoverIntermediateMasterClusterFilters does not match cluster m:3306")
    await coordinator.stop()


async def test_the_master_is_recovered_before_an_intermediate_master(store: Store, tmp_path: Path) -> None:
    filters = {"RecoverIntermediateMasterClusterFilters": ["*"], "RecoverMasterClusterFilters": ["*"]}
    coordinator, _ = await coordinator_on(store, tmp_path, **filters)
    family = replica("x", **DEAD), orphan("a", "x"), orphan("b", "x"), orphan("c", "m")
    view = view_of(master(**DEAD), *family)
    assert code_of(view, "m")[0] is AnalysisCode.DEAD_MASTER_AND_SOME_REPLICAS
    with coordinator.runner.locks.hold("c1", "the recovery of x:3306") as repair:
        reasons = dict(coordinator.start_due_recoveries(view))
        assert reasons[key("x")] == "the cluster's master must be recovered first"
        assert repair.stop_reason() == "a recovery of the cluster is pending"
    await coordinator.stop()


async def test_a_requested_recovery_is_refused_while_the_cluster_is_locked(
    store: Store, tmp_path: Path
) -> None:
    coordinator, _ = await coordinator_on(store, tmp_path)
    view = view_of(master(), replica("x", **DEAD), orphan("a", "x"), orphan("b", "x"))
    finding = next(f for f in view.findings if f.analyzed_instance_key == key("x"))
    with (
        coordinator.runner.locks.hold("c1", "relocate of a:3306"),
        pytest.raises(ChangeRefusedError, match="the cluster is held by relocate of a:3306"),
    ):
        await coordinator.recover_now(view, finding)
    await coordinator.stop()


async def test_two_dead_intermediate_masters_are_repaired_one_at_a_time(store: Store, tmp_path: Path) -> None:
    coordinator, _ = await coordinator_on(store, tmp_path, RecoverIntermediateMasterClusterFilters=["*"])
    view = view_of(master(), replica("x", **DEAD), orphan("a", "x"), replica("d", **DEAD), orphan("b", "d"))
    ((waiting, why),) = coordinator.start_due_recoveries(view)
    assert waiting == key("x") and why.startswith("held by the recovery of d:3306")
    assert coordinator.runner.states.of("c1") is State.REPAIRING
    await coordinator.stop()
    assert coordinator.runner.states.of("c1") is State.WATCHED


@pytest.mark.parametrize("is_downtimed", [True, False])
async def test_a_replaced_co_master_is_not_repaired_before_the_view_shows_its_downtime(
    store, tmp_path, monkeypatch, is_downtimed
):
    coordinator, observer = await coordinator_on(
        store, tmp_path, RecoverIntermediateMasterClusterFilters=["*"]
    )
    view = view_of(master(), replica("x", **DEAD), orphan("a", "x"), orphan("b", "x"))
    monkeypatch.setattr(observer, "fresh_view_of", AsyncMock(return_value=view))
    monkeypatch.setattr(coordinator.runner, "deposed_masters", AsyncMock(return_value={key("x")}))
    if is_downtimed:
        await begin_downtime(store.registrations, key("x"), "node", LOST_IN_RECOVERY, 10)
    assert not coordinator.start_due_recoveries(view)
    await asyncio.wait({coordinator.runner.active("c1").task}, timeout=60)
    assert bool(await store.recoveries.page(RecoveryFilter(), now=utc_now())) is not is_downtimed
    await coordinator.stop()
