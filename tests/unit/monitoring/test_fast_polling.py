"""Servers are polled every second while the cause of a failure is unclear."""

from __future__ import annotations

from services.model.keys import InstanceKey
from services.monitoring.fast_polling import FastPollSelector
from tests.unit.monitoring.observations import MASTER, REPLICA, failed, inventory_with, master, replica

UTC = "2026-11-22T20:46:24Z"


def test_an_unreachable_master_and_its_replicas_are_polled_more_often_for_a_while() -> None:
    inventory, selector = inventory_with(master(), replica()), FastPollSelector()

    def at(now: float) -> set[InstanceKey]:
        inventory.findings(now)
        return selector.at(inventory, now)

    assert at(1.5) == set()
    inventory.observe([failed(MASTER)], now=2.0, utc=UTC)
    assert at(2.5) == {MASTER, REPLICA}
    assert at(62.0) == {MASTER, REPLICA}
    assert at(63.0) == set()
    inventory.observe([master()], now=70.0, utc=UTC)
    assert at(70.5) == set()
    inventory.observe([failed(MASTER)], now=71.0, utc=UTC)
    assert at(71.5) == {MASTER, REPLICA}, "it fails anew"
