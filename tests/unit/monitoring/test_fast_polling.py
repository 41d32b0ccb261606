"""Servers are polled every second while the cause of a failure is unclear, or commits wait for them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.commit_wait import CommitWait, WaitCause
from services.model.instance import CheckOutcome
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


@pytest.mark.parametrize(
    ("cause", "outcome", "is_polled"),
    [
        (WaitCause.ACKNOWLEDGEMENT, CheckOutcome.REFUSED, True),
        (WaitCause.ACKNOWLEDGEMENT, CheckOutcome.UNREACHABLE, True),
        (WaitCause.ACKNOWLEDGEMENT, CheckOutcome.UNRESOLVED, True),
        (WaitCause.ACKNOWLEDGEMENT, CheckOutcome.SILENT, False),
        (WaitCause.READ_LOCK, CheckOutcome.REFUSED, False),
    ],
)
def test_a_replica_that_is_down_is_polled_more_often_as_long_as_commits_wait(
    cause: WaitCause, outcome: CheckOutcome, is_polled: bool
) -> None:
    inventory, selector = inventory_with(master(), replica()), FastPollSelector()

    def at(now: float, wait: CommitWait | None) -> set[InstanceKey]:
        source = replace(master(semi_sync_master_enabled=True), commit_wait=wait)
        inventory.observe([source, failed(REPLICA, outcome)], now=now, utc=UTC)
        inventory.findings(now)
        return selector.at(inventory, now)

    at(2.0, CommitWait(cause, 5, 2))
    assert (REPLICA in at(600.0, CommitWait(cause, 5, 600))) is is_polled
    assert REPLICA not in at(601.0, None)
