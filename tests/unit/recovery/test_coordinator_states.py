"""A cluster's states during a recovery, with an interruption in each state. No server is reachable."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from services.changes.cluster_states import ClusterStates, Hold, State
from services.changes.errors import ChangeRefusedError
from services.host.times import utc_now
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import ConnectError
from services.recovery.coordinator import Coordinator
from services.store.errors import StoreFullError
from services.store.recoveries import RecoveryFilter
from tests.support.changes.coordinators import running_coordinator
from tests.support.waiting import wait_until_async
from tests.unit.recovery.builders import view_of

CONFIRMING, PREPARING, CHANGING = State.CONFIRMING, State.PREPARING, State.CHANGING
RESUMING, WATCHED = State.RESUMING, State.WATCHED


class CoordinatorHarness:
    """A coordinator, with a record of the state transitions of its only cluster."""

    def __init__(self, coordinator: Coordinator, transitions: list[State]) -> None:
        self.coordinator = coordinator
        self.store = coordinator.runner.store
        self.transitions = transitions

    async def wait_until_idle(self) -> None:
        await wait_until_async(lambda: not self.coordinator.busy_clusters, 20)

    async def results(self) -> list[bool]:
        """Return whether each finished recovery promoted a server."""
        found = await self.store.recoveries.page(RecoveryFilter(), now=utc_now())
        return [recovery.is_successful for recovery in found if recovery.recovery_end_timestamp]


@pytest.fixture
async def harness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[CoordinatorHarness]:
    async def refused(key: InstanceKey, *_: object, **__: object) -> None:
        raise ConnectError(key, CheckOutcome.REFUSED, "no server runs in this test")

    monkeypatch.setattr(Connection, "open", refused)
    transitions: list[State] = []
    enter, move_to, end = ClusterStates.enter, Hold.move_to, Hold.end

    def record_enter(self: ClusterStates, cluster: str, state: State) -> Hold:
        transitions.append(state)
        return enter(self, cluster, state)

    def record_move(self: Hold, state: State) -> None:
        transitions.append(state)
        move_to(self, state)

    def record_end(self: Hold) -> None:
        transitions.append(WATCHED)
        end(self)

    monkeypatch.setattr(ClusterStates, "enter", record_enter)
    monkeypatch.setattr(Hold, "move_to", record_move)
    monkeypatch.setattr(Hold, "end", record_end)
    async with running_coordinator(tmp_path) as coordinator:
        yield CoordinatorHarness(coordinator, transitions)


def fail_once(monkeypatch: pytest.MonkeyPatch, target: Any, name: str, *, at_call: int = 1) -> None:
    """Make a store method raise StoreFullError on call number ``at_call``, and work on all other calls."""
    original, calls = getattr(target, name), 0

    async def call(*arguments: Any, **more: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == at_call:
            raise StoreFullError("no room")
        return await original(*arguments, **more)

    monkeypatch.setattr(target, name, call)


async def test_a_recovery_that_finds_no_candidate_is_rolled_back(harness: CoordinatorHarness) -> None:
    assert harness.coordinator.start_due_recoveries(view_of()) == ()
    await harness.wait_until_idle()
    assert harness.transitions == [CONFIRMING, PREPARING, CHANGING, WATCHED]
    assert await harness.results() == [False]
    ((_, why),) = harness.coordinator.start_due_recoveries(view_of())
    assert "the last attempt failed" in why
    assert "nothing has changed since" not in why, "polls reach the replica, so a retry may succeed"


async def test_a_recovery_interrupted_while_confirming_is_not_started(
    harness: CoordinatorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_once(monkeypatch, harness.store.recoveries, "begin")
    view = view_of()
    with pytest.raises(ChangeRefusedError, match="the recovery was not started: no room"):
        await harness.coordinator.recover_now(view, view.findings[0])
    await harness.wait_until_idle()
    await harness.coordinator.resume_open()
    assert harness.transitions == [CONFIRMING, WATCHED]


@pytest.mark.parametrize("at_call", [1, 2])
async def test_a_recovery_interrupted_while_changing_is_resumed(
    harness: CoordinatorHarness, monkeypatch: pytest.MonkeyPatch, at_call: int
) -> None:
    """If the first write fails, it is unknown whether the intent was stored."""
    fail_once(monkeypatch, harness.store.journal, "write", at_call=at_call)
    view = view_of()
    with pytest.raises(ChangeRefusedError, match="it was interrupted and will be completed or rolled back"):
        await harness.coordinator.recover_now(view, view.findings[0])
    await harness.wait_until_idle()
    assert await harness.results() == []
    await harness.coordinator.resume_open()
    assert harness.coordinator.busy_clusters
    await harness.wait_until_idle()
    assert harness.transitions == [CONFIRMING, PREPARING, CHANGING, WATCHED, RESUMING, WATCHED]
    assert await harness.results() == [False]
    await harness.coordinator.resume_open()
    assert not harness.coordinator.busy_clusters


async def test_a_recovery_interrupted_while_resuming_is_resumed_again(
    harness: CoordinatorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_once(monkeypatch, harness.store.journal, "write", at_call=2)
    fail_once(monkeypatch, harness.store.recoveries, "resolve")
    view = view_of()
    with pytest.raises(ChangeRefusedError):
        await harness.coordinator.recover_now(view, view.findings[0])
    await harness.wait_until_idle()
    await harness.coordinator.resume_open()
    await harness.wait_until_idle()
    assert await harness.results() == []

    async def resumed() -> bool:
        await harness.coordinator.resume_open()  # as the Leader does each second
        await (
            harness.wait_until_idle()
        )  # a call during the resumption could start a third, which finds no work
        return await harness.results() == [False]

    await wait_until_async(resumed, 20)
    await harness.wait_until_idle()
    assert harness.transitions == [
        CONFIRMING,
        PREPARING,
        CHANGING,
        WATCHED,
        RESUMING,
        WATCHED,
        RESUMING,
        WATCHED,
    ]
