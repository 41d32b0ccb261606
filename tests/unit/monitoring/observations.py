"""Poll results of a chain of three servers, and an inventory that has received them."""

from __future__ import annotations

from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy

MASTER, REPLICA, LEAF = (InstanceKey(f"db{n}", 3306) for n in (1, 2, 3))
UTC = "2026-11-22T20:46:24Z"


def master(**facts: object) -> Observation:
    return ok(Instance(key=MASTER, replicas=(REPLICA,), **facts))  # type: ignore[arg-type]


def replica(**facts: object) -> Observation:
    values = {"receiver_state": ThreadState.RUNNING, "applier_state": ThreadState.RUNNING, **facts}
    return ok(Instance(key=REPLICA, master_key=MASTER, replicas=(LEAF,), **values))  # type: ignore[arg-type]


def ok(instance: Instance) -> Observation:
    return Observation(key=instance.key, outcome=CheckOutcome.OK, instance=instance)


def failed(key: InstanceKey, outcome: CheckOutcome = CheckOutcome.REFUSED) -> Observation:
    return Observation(key=key, outcome=outcome, error="why")


def inventory_with(*observations: Observation, policy: InventoryPolicy | None = None) -> Inventory:
    inventory = Inventory(policy or InventoryPolicy())
    for observation in observations:
        inventory.add(observation.key, 1.0, explicit=True)
    inventory.observe(observations, now=1.0, utc=UTC)
    return inventory
