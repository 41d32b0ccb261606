"""How problems are reported to the Leader actor and as events, and how the Leader's reply is used."""

from __future__ import annotations

import time
from dataclasses import replace

import pytest

from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.node import finding_reports
from services.node.finding_reports import Debouncer
from tests.unit.actors.findings_harness import MASTER, UTC, FindingsHarness, inventory_with, replica


async def test_the_leaders_reason_for_not_recovering_is_shown_while_it_applies() -> None:
    harness = FindingsHarness(((MASTER, "no filter matches: add one"),))
    dead = Observation(key=MASTER, outcome=CheckOutcome.REFUSED, error="nothing listens there")
    inventory = inventory_with(dead, replica(receiver_state=ThreadState.OTHER, last_io_errno=2003))
    await harness.run_report(inventory)

    assert harness.findings.not_acted_upon == {MASTER: "no filter matches: add one"}
    harness.answer = ()
    harness.findings.forget_reported()
    await harness.run_report(inventory)
    assert harness.findings.not_acted_upon == {}


async def test_lossy_semi_sync_is_reported_when_it_persists_and_when_it_is_fixed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(finding_reports, "_GAP_SECONDS", 0.0)
    harness = FindingsHarness()
    master = Observation(key=MASTER, outcome=CheckOutcome.OK, instance=Instance(key=MASTER))
    inventory = inventory_with(master, replica(semi_sync_replica_enabled=True))
    for _ in range(4):
        await harness.run_report(inventory)
    (message,) = harness.events
    assert message.startswith(f"SemiSyncNotLosslessStructureWarning: a failover from {MASTER} can lose")
    lossless = {
        "semi_sync_master_enabled": True,
        "semi_sync_master_status": True,
        "semi_sync_master_wait_point": "AFTER_SYNC",
        "semi_sync_master_timeout_ms": LOSSLESS_TIMEOUT_MS,
    }
    for facts in (lossless, {}):
        fixed = replace(master, instance=Instance(key=MASTER, **facts))
        inventory.observe(
            [fixed, replica(semi_sync_replica_enabled=bool(facts))], now=time.monotonic(), utc=UTC
        )
        for _ in range(4):
            await harness.run_report(inventory)
    assert harness.events[1:] == [
        f"{MASTER}: semi-sync is lossless again",
        f"{MASTER}: semi-sync is disabled, but was enabled earlier",
    ]


def test_the_debouncer_reports_a_message_only_after_it_has_persisted() -> None:
    debouncer = Debouncer(3.0)
    assert [debouncer.changed(MASTER, "x", at) for at in (0.0, 2.9, 3.0, 9.0)] == [None, None, "x", None]
    assert debouncer.changed(MASTER, "y", 10.0) is None
    assert debouncer.changed(MASTER, "x", 11.0) is None
    assert [debouncer.changed(MASTER, "", at) for at in (20.0, 23.0)] == [None, ""]


async def test_stopped_replication_is_logged_only_if_it_persists(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    master = Observation(key=MASTER, outcome=CheckOutcome.OK, instance=Instance(key=MASTER))
    harness, inventory = (
        FindingsHarness(),
        inventory_with(master, replica(receiver_state=ThreadState.STOPPED)),
    )
    await harness.run_report(inventory)
    assert harness.events == []
    monkeypatch.setattr(finding_reports, "_CONNECTING_SECONDS", 0.0)
    await harness.run_report(inventory)
    assert [event.partition(":")[0] for event in harness.events] == ["MasterSingleReplicaNotReplicating"]
