"""Report an inventory's findings to a fake Leader actor."""

from __future__ import annotations

import time
from collections.abc import Coroutine
from typing import Any

from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.node.leader_handover import LeaderHandover

MASTER, REPLICA = InstanceKey("db1", 3306), InstanceKey("db2", 3306)
UTC = "2026-12-17T20:46:24Z"


class FindingsHarness:
    def __init__(self, answer: tuple[Any, ...] = ()) -> None:
        self.events: list[str] = []
        self.calls: list[Coroutine[Any, Any, None]] = []
        self.handover = LeaderHandover(
            self.calls.append,
            lambda _kind, message, _key, _cluster: self.events.append(message),
            lambda view: self.receive_findings(view),  # noqa: PLW0108
        )
        self.answer = answer

    async def receive_findings(self, _view: object) -> tuple[Any, ...]:
        return self.answer

    async def run_report(self, inventory: Inventory) -> None:
        self.handover.report(inventory)
        while self.calls:
            await self.calls.pop()


def inventory_with(*observations: Observation) -> Inventory:
    inventory, now = Inventory(InventoryPolicy()), time.monotonic()
    for observation in observations:
        inventory.add(observation.key, now, explicit=True)
    inventory.observe(observations, now=now, utc=UTC)
    return inventory


def replica(**facts: Any) -> Observation:
    usual = {"receiver_state": ThreadState.RUNNING, "applier_state": ThreadState.RUNNING}
    instance = Instance(key=REPLICA, master_key=MASTER, **{**usual, **facts})
    return Observation(key=REPLICA, outcome=CheckOutcome.OK, instance=instance)
