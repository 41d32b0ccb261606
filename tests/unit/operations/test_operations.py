"""Mutual exclusion on a cluster between operations, recoveries and the restoring of a witness."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.changes.cluster_states import ClusterStates, State
from services.changes.errors import ChangeRefusedError, ClusterLockedError
from services.changes.witness_checks import Witnesses
from services.config import settings_for_demo
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.operations.service import OperationService
from services.planning.operations.request import OperationRequest
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.store.store import Store
from tests.support.changes.coordinators import RecordingObserver, build_coordinator
from tests.support.changes.fakes import FakeLease
from tests.support.waiting import wait_until_async
from tests.unit.recovery.builders import MASTER, REPLICA, view_of

TAKEOVER = "graceful-master-takeover of db1:3306"


@pytest.fixture(autouse=True)
def connection_attempts(monkeypatch: pytest.MonkeyPatch) -> list[InstanceKey]:
    """Record each connection attempt and make it hang, so that no server is contacted."""
    keys: list[InstanceKey] = []

    async def hang(key: InstanceKey, *_: object, **__: object) -> None:
        keys.append(key)
        await asyncio.Event().wait()

    monkeypatch.setattr(Connection, "open", hang)
    return keys


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "o.db")
    yield store
    await store.close()


async def test_a_recovery_waits_for_an_operation_that_holds_its_cluster(store: Store) -> None:
    observer = RecordingObserver()
    coordinator = build_coordinator(store, observer=observer)
    await coordinator.synchronise()
    view = view_of()
    with coordinator.runner.locks.hold("c1", TAKEOVER) as operation:
        assert not operation.stop_reason()
        ((key, why),) = coordinator.start_due_recoveries(view)
        assert (key, why) == (MASTER, str(operation))
        assert why.startswith(f"held by {TAKEOVER} since ")
        expected = f": DeadMaster of {MASTER} is not recovered: {why}"
        assert any(message.endswith(expected) for message in observer.messages)
        assert operation.stop_reason(), "the operation can end early"
        assert not coordinator.busy_clusters
        with (
            pytest.raises(ClusterLockedError, match=f"the cluster is held by {TAKEOVER}"),
            coordinator.runner.locks.hold("c1", "another"),
        ):
            pass
        with pytest.raises(ChangeRefusedError, match=f"the cluster is held by {TAKEOVER}"):
            await coordinator.recover_now(view, view.findings[0])
        assert observer.polled == []
    assert observer.polled == [MASTER], "the recovery is considered again at once"
    assert coordinator.start_due_recoveries(view) == ()
    assert coordinator.busy_clusters == {"c1"}
    with (
        pytest.raises(ClusterLockedError, match="a recovery of the cluster is running"),
        coordinator.runner.locks.hold("c1", TAKEOVER),
    ):
        pass
    await coordinator.stop()


@pytest.mark.parametrize("master_afterwards", [MASTER, REPLICA])
async def test_a_requested_failover_waits_for_an_operation_that_leaves_the_master_in_place(
    store: Store, master_afterwards: InstanceKey
) -> None:
    coordinator, views = build_coordinator(store), [view_of()]

    async def latest(_others):
        return views[-1]

    request = OperationRequest(name="force-master-failover", key=MASTER)
    with coordinator.runner.locks.hold("c1", "enable-protection of db1:3306"):
        failover = asyncio.ensure_future(OperationService(coordinator).run(request, FakeLease(), latest))
        assert not (await asyncio.wait({failover}, timeout=0.2))[0]
        views.append(replace(views[0], cluster=replace(views[0].cluster, master_key=master_afterwards)))
    if master_afterwards == MASTER:
        await wait_until_async(lambda: coordinator.busy_clusters == {"c1"}, 5)
        failover.cancel()
    else:
        with pytest.raises(ChangeRefusedError, match="another operation has just changed"):
            await failover
    await coordinator.stop()


async def test_without_a_failure_the_end_of_an_operation_changes_nothing(store: Store) -> None:
    observer = RecordingObserver()
    coordinator = build_coordinator(store, observer=observer)
    with pytest.raises(ZeroDivisionError), coordinator.runner.locks.hold("c1", TAKEOVER):
        raise ZeroDivisionError
    with coordinator.runner.locks.hold("c1", TAKEOVER):
        pass
    assert observer.polled == []


async def test_a_witness_whose_test_has_just_ended_is_not_restored(
    store: Store, tmp_path: Path, connection_attempts: list[InstanceKey]
) -> None:
    settings = settings_for_demo(tmp_path / "o.db").settings
    witnesses = Witnesses(store, lambda: settings, FakeLease, RecordingObserver(), ClusterStates())
    await store.witnesses.begin("c1", REPLICA, 60, term=7)
    left = await store.witnesses.open()
    await store.witnesses.end("c1")
    await asyncio.wait_for(witnesses.restore(left), 5)
    assert connection_attempts == []


async def test_a_witness_is_not_restored_during_a_recovery(
    store: Store, tmp_path: Path, connection_attempts: list[InstanceKey]
) -> None:
    """The recovery has stopped that IO thread. If restarted, it could acknowledge transactions."""
    settings = settings_for_demo(tmp_path / "o.db").settings
    states = ClusterStates()
    witnesses = Witnesses(store, lambda: settings, FakeLease, RecordingObserver(), states)
    await store.witnesses.begin("c1", REPLICA, 60, term=7)
    recovery = states.enter("c1", State.CONFIRMING)
    await witnesses.restore(await store.witnesses.open())
    assert connection_attempts == []
    recovery.end()
    restoring = asyncio.ensure_future(witnesses.restore(await store.witnesses.open()))
    await wait_until_async(lambda: connection_attempts == [REPLICA], 5)
    assert states.of("c1") is State.RESTORING_WITNESS
    restoring.cancel()
    await asyncio.wait({restoring})
    assert states.of("c1") is State.WATCHED


async def test_a_failover_cancels_an_attempt_and_keeps_its_own_lock(store, connection_attempts) -> None:
    runner, view = build_coordinator(store).runner, view_of()
    steps = [Step(number=1, stage=1, kind=StepKind.RESTORE_LIMITS, instance=MASTER)]
    attempt = asyncio.ensure_future(runner.attempt(steps, view, FakeLease()))
    await wait_until_async(lambda: connection_attempts)
    assert not runner.locks.is_free(view.cluster.id, State.OPERATING)

    failover = runner.locks.acquire([view.cluster.id], "a failover", State.CONFIRMING)

    assert (await attempt).failures == {}
    assert runner.states.of(view.cluster.id) is State.CONFIRMING
    runner.locks.release(failover)
    assert runner.locks.is_free(view.cluster.id, State.OPERATING)
