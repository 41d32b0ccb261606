"""The states that a coordinator takes a cluster through, interrupted in each. No server can be reached."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from services.changes.cluster_states import ClusterStates, Hold, State
from services.changes.errors import ChangeRefusedError
from services.config import settings_for_demo
from services.host.times import utc_now
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import ConnectError
from services.recovery.coordinator import Coordinator
from services.store.errors import StoreFullError
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.support.changes.recovery_world import FakeMandate
from tests.support.mysql.servers import wait_until_async
from tests.unit.operations.test_operations import Observer
from tests.unit.recovery.test_preconditions import view_of

CONFIRMING, PREPARING, CHANGING = State.CONFIRMING, State.PREPARING, State.CHANGING
RESUMING, WATCHED = State.RESUMING, State.WATCHED


class Led:
    """A coordinator and the moves of its only cluster."""

    def __init__(self, store: Store, folder: Path) -> None:
        settings = settings_for_demo(folder / "o.db").settings
        self.store = store
        self.moves: list[State] = []
        self.coordinator = Coordinator(store, lambda: settings, FakeMandate, Observer(), ("host", "token"))

    async def ended(self) -> None:
        await wait_until_async(lambda: not self.coordinator.busy_clusters, 20)

    async def results(self) -> list[bool]:
        """Of each recovery that has ended: whether it promoted a server."""
        found = await self.store.recoveries.page(RecoveryFilter(), now=utc_now())
        return [one.is_successful for one in found if one.recovery_end_timestamp]


@pytest.fixture
async def led(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Led]:
    async def refused(key: InstanceKey, *_: object, **__: object) -> None:
        raise ConnectError(key, CheckOutcome.REFUSED, "no server runs in this test")

    monkeypatch.setattr(Connection, "open", refused)
    store = await Store.open(tmp_path / "o.db")
    led = Led(store, tmp_path)
    enter, move_to, end = ClusterStates.enter, Hold.move_to, Hold.end

    def entered(self: ClusterStates, cluster: str, state: State) -> Hold:
        led.moves.append(state)
        return enter(self, cluster, state)

    def moved(self: Hold, state: State) -> None:
        led.moves.append(state)
        move_to(self, state)

    def ended(self: Hold) -> None:
        led.moves.append(WATCHED)
        end(self)

    monkeypatch.setattr(ClusterStates, "enter", entered)
    monkeypatch.setattr(Hold, "move_to", moved)
    monkeypatch.setattr(Hold, "end", ended)
    await led.coordinator.synchronise()
    yield led
    await led.coordinator.stop()
    await store.close()


def fails_once(monkeypatch: pytest.MonkeyPatch, target: Any, name: str, *, at_call: int = 1) -> None:
    """The store is full at that call, and works again afterwards."""
    works, calls = getattr(target, name), 0

    async def call(*arguments: Any, **more: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == at_call:
            raise StoreFullError("no room")
        return await works(*arguments, **more)

    monkeypatch.setattr(target, name, call)


async def test_a_recovery_that_finds_no_candidate_is_rolled_back(led: Led) -> None:
    assert led.coordinator.consider(view_of()) == ()
    await led.ended()
    assert led.moves == [CONFIRMING, PREPARING, CHANGING, WATCHED]
    assert await led.results() == [False]
    ((_, why),) = led.coordinator.consider(view_of())
    assert "the last attempt failed" in why
    assert "nothing has changed since" not in why, "polls reach the replica, so a retry may succeed"


async def test_interrupted_while_confirming_nothing_was_begun(
    led: Led, monkeypatch: pytest.MonkeyPatch
) -> None:
    fails_once(monkeypatch, led.store.recoveries, "begin")
    view = view_of()
    with pytest.raises(ChangeRefusedError, match="the recovery was not started: no room"):
        await led.coordinator.recover_now(view, view.findings[0])
    await led.ended()
    await led.coordinator.resume_open()
    assert led.moves == [CONFIRMING, WATCHED]


@pytest.mark.parametrize("at_call", [1, 2])
async def test_interrupted_while_changing_it_is_resumed(
    led: Led, monkeypatch: pytest.MonkeyPatch, at_call: int
) -> None:
    """At the first write nobody knows whether the intent was stored."""
    fails_once(monkeypatch, led.store.journal, "write", at_call=at_call)
    view = view_of()
    with pytest.raises(ChangeRefusedError, match="it was interrupted and will be completed or rolled back"):
        await led.coordinator.recover_now(view, view.findings[0])
    await led.ended()
    assert await led.results() == []
    await led.coordinator.resume_open()
    assert led.coordinator.busy_clusters
    await led.ended()
    assert led.moves == [CONFIRMING, PREPARING, CHANGING, WATCHED, RESUMING, WATCHED]
    assert await led.results() == [False]
    await led.coordinator.resume_open()
    assert not led.coordinator.busy_clusters


async def test_interrupted_while_resuming_it_is_resumed_again(
    led: Led, monkeypatch: pytest.MonkeyPatch
) -> None:
    fails_once(monkeypatch, led.store.journal, "write", at_call=2)
    fails_once(monkeypatch, led.store.recoveries, "resolve")
    view = view_of()
    with pytest.raises(ChangeRefusedError):
        await led.coordinator.recover_now(view, view.findings[0])
    await led.ended()
    await led.coordinator.resume_open()
    await led.ended()
    assert await led.results() == []

    async def resumed() -> bool:
        await led.coordinator.resume_open()  # as the Leader does each second
        return await led.results() == [False]

    await wait_until_async(resumed, 20)
    await led.ended()
    assert led.moves == [CONFIRMING, PREPARING, CHANGING, WATCHED, RESUMING, WATCHED, RESUMING, WATCHED]
