"""The servers of a lossless cluster, and functions that put them in an inventory or a store."""

from __future__ import annotations

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.monitoring.instance_json import instance_to_json
from services.monitoring.inventory import Inventory
from services.store.instances import KnownInstance
from services.store.store import Store

OLD, NEW, OTHER = (InstanceKey(f"db{n}", 3306) for n in (1, 2, 3))
UTC = "2026-11-22T20:46:24Z"
CLUSTER = "a" * 32


def master(key: InstanceKey = OLD) -> Instance:
    return Instance(
        key=key,
        version="9.7.4",
        semi_sync_master_enabled=True,
        semi_sync_master_status=True,
        semi_sync_master_timeout_ms=2**63,
        semi_sync_master_wait_count=1,
        semi_sync_master_wait_point="AFTER_SYNC",
    )


def replica(key: InstanceKey, of: InstanceKey = OLD) -> Instance:
    return Instance(
        key=key,
        version="9.7.4",
        master_key=of,
        read_only=True,
        receiver_state=ThreadState.RUNNING,
        applier_state=ThreadState.RUNNING,
        read_coordinates=BinlogCoordinates("binlog.000001", 4),
        using_oracle_gtid=True,
    )


def observe(inventory: Inventory, *instances: Instance, now: float = 1.0) -> None:
    for instance in instances:
        inventory.add(instance.key, now, explicit=True)
    seen = [
        Observation(key=instance.key, outcome=CheckOutcome.OK, instance=instance) for instance in instances
    ]
    inventory.observe(seen, now=now, utc=UTC)


async def store_instances(store: Store, *instances: Instance) -> None:
    known = [KnownInstance(key=instance.key, facts=instance_to_json(instance)) for instance in instances]
    await store.instances.upsert_many(known)
