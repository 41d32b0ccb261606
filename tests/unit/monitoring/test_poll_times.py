"""Servers that are not being polled are reported as overdue."""

from __future__ import annotations

from services.model.instance import Instance
from services.model.keys import InstanceKey
from tests.unit.monitoring.observations import MASTER, REPLICA, UTC, failed, inventory_with, master, replica

_LONGEST_INTERVAL = 60.0


def test_a_server_is_overdue_after_three_intervals_without_a_report() -> None:
    inventory = inventory_with(master(), replica())  # polled at 1.0, with a poll interval of 5 s
    new = InstanceKey("db9", 3306)
    inventory.restore([Instance(key=new)], 5.0)

    def overdue(now: float) -> tuple[InstanceKey, ...]:
        return inventory.polls.overdue(now, _LONGEST_INTERVAL)

    known = tuple(sorted(inventory.instances))
    assert overdue(16.9) == ()
    inventory.observe([master()], now=16.0, utc=UTC)
    assert overdue(17.1) == tuple(key for key in known if key not in (MASTER, new))
    assert new in overdue(21.1), "a server without any report counts from when it was added"


def test_an_unreachable_server_is_overdue_later_because_it_is_polled_less_often() -> None:
    inventory = inventory_with(master(), replica())
    inventory.observe([failed(MASTER)], now=2.0, utc=UTC)
    assert MASTER not in inventory.polls.overdue(100.0, _LONGEST_INTERVAL)
    assert REPLICA in inventory.polls.overdue(100.0, _LONGEST_INTERVAL)
    assert MASTER in inventory.polls.overdue(183.0, _LONGEST_INTERVAL)
