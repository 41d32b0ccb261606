"""What is reported of problems, to the Leader and as events, and what the Leader answers."""

from __future__ import annotations

import time
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any

import pytest

from actors.topology import findings
from actors.topology.findings import Debouncer, Findings
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy

MASTER, REPLICA = InstanceKey("db1", 3306), InstanceKey("db2", 3306)
UTC = "2026-12-17T20:46:24Z"


class Reports:
    def __init__(self, monkeypatch: pytest.MonkeyPatch, answer: tuple[Any, ...] = ()) -> None:
        self.events: list[str] = []
        self.calls: list[Coroutine[Any, Any, None]] = []
        self.findings = Findings(
            self.calls.append, lambda _kind, message, _key, _cluster: self.events.append(message)
        )
        self.answer = answer
        monkeypatch.setattr(self.findings, "_leader", self)

    async def consider(self, _view: object) -> tuple[Any, ...]:
        return self.answer

    async def make(self, inventory: Inventory) -> None:
        self.findings.report(inventory)
        while self.calls:
            await self.calls.pop()


def inventory_with(*observations: Observation) -> Inventory:
    inventory, now = Inventory(InventoryPolicy()), time.monotonic()
    for one in observations:
        inventory.add(one.key, now, explicit=True)
    inventory.observe(observations, now=now, utc=UTC)
    return inventory


def replica(**facts: Any) -> Observation:
    usual = {"receiver_state": ThreadState.RUNNING, "applier_state": ThreadState.RUNNING}
    instance = Instance(key=REPLICA, master_key=MASTER, **{**usual, **facts})
    return Observation(key=REPLICA, outcome=CheckOutcome.OK, instance=instance)


async def test_what_the_leader_does_not_act_upon_is_shown_with_its_reason_as_long_as_that_holds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reports = Reports(monkeypatch, ((MASTER, "no filter matches: add one"),))
    dead = Observation(key=MASTER, outcome=CheckOutcome.REFUSED, error="nothing listens there")
    inventory = inventory_with(dead, replica(receiver_state=ThreadState.OTHER, last_io_errno=2003))
    await reports.make(inventory)

    assert reports.findings.not_acted_upon == {MASTER: "no filter matches: add one"}
    reports.answer = ()
    reports.findings.forget_reported()
    await reports.make(inventory)
    assert reports.findings.not_acted_upon == {}


async def test_semi_sync_that_loses_writes_is_reported_when_it_lasts_and_when_it_is_fixed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(findings, "_GAP_SECONDS", 0.0)
    reports = Reports(monkeypatch)
    master = Observation(key=MASTER, outcome=CheckOutcome.OK, instance=Instance(key=MASTER))
    inventory = inventory_with(master, replica(semi_sync_replica_enabled=True))
    for _ in range(4):
        await reports.make(inventory)
    (message,) = reports.events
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
            await reports.make(inventory)
    assert reports.events[1:] == [
        f"{MASTER}: semi-sync is lossless again",
        f"{MASTER}: semi-sync is disabled, but was enabled earlier",
    ]


def test_a_text_is_reported_once_it_has_lasted() -> None:
    lasting = Debouncer(3.0)
    assert [lasting.changed(MASTER, "x", at) for at in (0.0, 2.9, 3.0, 9.0)] == [None, None, "x", None]
    assert lasting.changed(MASTER, "y", 10.0) is None
    assert lasting.changed(MASTER, "x", 11.0) is None
    assert [lasting.changed(MASTER, "", at) for at in (20.0, 23.0)] == [None, ""]


async def test_a_replica_that_is_not_replicating_is_logged_only_if_that_lasts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    master = Observation(key=MASTER, outcome=CheckOutcome.OK, instance=Instance(key=MASTER))
    reports, inventory = (
        Reports(monkeypatch),
        inventory_with(master, replica(receiver_state=ThreadState.STOPPED)),
    )
    await reports.make(inventory)
    assert reports.events == []
    monkeypatch.setattr(findings, "_CONNECTING_SECONDS", 0.0)
    await reports.make(inventory)
    assert [event.partition(":")[0] for event in reports.events] == ["MasterSingleReplicaNotReplicating"]
