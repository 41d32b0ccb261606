"""A node that has just started waits for its first polls before it decides to fence a deposed master."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from services.healing import failbacks
from services.healing.failbacks import confirm_failback
from services.model.instance import CheckOutcome, Instance
from services.model.records.cluster_record import ClusterRecord, Member, WriteState
from tests.unit.planning.builders import healthy_replica, key, master

DEPOSED = master(checked_at=1.0)
RECORD = ClusterRecord(master=key("a"), members=(Member(key=key("b")),), writes=WriteState.WRITABLE)
UNPOLLED_SUCCESSOR = Instance(key=key("a"), cluster_record=RECORD)
DEAD_SUCCESSOR = replace(UNPOLLED_SUCCESSOR, checked_at=1.0, last_check_outcome=CheckOutcome.REFUSED)
UNPOLLED_REPLICA = Instance(key=key("b"))
STALLED_REPLICA = replace(UNPOLLED_REPLICA, checked_at=1.0, last_check_outcome=CheckOutcome.SILENT)
FOLLOWER = healthy_replica("b", checked_at=1.0)


class Views:
    """Returns the given states in turn, and then repeats the last one."""

    def __init__(self, *states: tuple[Instance, ...]) -> None:
        self.states, self.calls = states, 0

    async def fresh_view_of(self, *_keys: object) -> SimpleNamespace:
        self.calls += 1
        return SimpleNamespace(instances=(DEPOSED, *self.states[min(self.calls, len(self.states)) - 1]))


@pytest.mark.parametrize(
    "before",
    [
        (DEAD_SUCCESSOR, UNPOLLED_REPLICA),
        (UNPOLLED_SUCCESSOR, FOLLOWER),
        (DEAD_SUCCESSOR,),
        (DEAD_SUCCESSOR, STALLED_REPLICA),
    ],
    ids=["replica unpolled", "successor unpolled", "replica in another cluster", "replica stalled"],
)
async def test_a_failback_is_confirmed_whichever_server_is_polled_first(before: tuple[Instance, ...]) -> None:
    views = Views(before, (DEAD_SUCCESSOR, FOLLOWER))
    assert await confirm_failback(views, key("m"), key("a")) == DEAD_SUCCESSOR


@pytest.mark.parametrize(
    "state",
    [
        (
            replace(DEAD_SUCCESSOR, is_last_check_valid=True, last_check_outcome=CheckOutcome.OK),
            UNPOLLED_REPLICA,
        ),
        (DEAD_SUCCESSOR, replace(FOLLOWER, master_key=key("a"))),
    ],
    ids=["successor writable", "all polled"],
)
async def test_the_fence_is_not_delayed_once_a_failback_is_ruled_out(state: tuple[Instance, ...]) -> None:
    views = Views(state)
    assert await confirm_failback(views, key("m"), key("a")) is None
    assert views.calls == 1


async def test_a_member_that_is_no_longer_monitored_is_asked_for_only_once() -> None:
    views = Views((DEAD_SUCCESSOR,))
    assert await confirm_failback(views, key("m"), key("a")) is None
    assert views.calls == 2


async def test_the_wait_for_a_first_poll_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failbacks, "_FIRST_POLL_SECONDS", 0.01)
    assert await confirm_failback(Views((DEAD_SUCCESSOR, UNPOLLED_REPLICA)), key("m"), key("a")) is None
