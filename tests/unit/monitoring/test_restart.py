"""Which parts of the topology survive a restart of the node, with a real store."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.host.times import add_seconds, utc_now
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.records.registrations import CandidateRule, Downtime
from services.model.topology.merging import merge
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.store import Store
from tests.support.waiting import wait_until_async

M, A = InstanceKey("m", 3306), InstanceKey("a", 3306)
LOSSLESS: dict[str, Any] = {
    "semi_sync_master_enabled": True,
    "semi_sync_master_status": True,
    "semi_sync_master_wait_point": "AFTER_SYNC",
    "semi_sync_master_timeout_ms": 2**64 - 1,
    "semi_sync_master_no_tx": 3,
    "uptime_seconds": 500,
}


class NodeProcess:
    """One run of a node: an inventory that is synchronised with ``store``."""

    def __init__(self, store: Store, *, is_leader: bool = True) -> None:
        self.store = store
        self.inventory = Inventory(InventoryPolicy())
        self.store_sync = StoreSync(store, self.inventory, lambda *_: None)
        self.store_sync.is_leader = is_leader

    def observe(self, key: InstanceKey, now: float, **facts: Any) -> Instance:
        if key not in self.inventory.instances:
            self.inventory.add(key, now, explicit=True)
        seen = Observation(key=key, outcome=CheckOutcome.OK, instance=Instance(key=key, **facts))
        changes = self.inventory.observe([seen], now=now, utc=utc_now())
        self.store_sync.save(changes.polled)
        return self.inventory.instances[key]


@pytest.fixture
async def restart(tmp_path: Path) -> AsyncIterator[Any]:
    """Provide ``await restart()``, which stops the running nodes and starts one on the same store."""
    running: list[NodeProcess] = []

    async def stop_all() -> None:
        while running:
            await running.pop().store_sync.close()

    async def start(*, is_leader: bool = True, beside: bool = False) -> NodeProcess:
        if not beside:
            await stop_all()
        process = NodeProcess(await Store.open(tmp_path / "orchestray.db"), is_leader=is_leader)
        await process.store_sync.load()
        running.append(process)
        return process

    yield start
    await stop_all()


async def test_servers_are_restored_but_do_not_count_as_checked(restart: Any) -> None:
    first = await restart()
    first.observe(M, 10.0, server_uuid="u-m", version="9.7.0", replicas=(A,))
    first.observe(A, 11.0, master_key=M, using_oracle_gtid=True, receiver_state=ThreadState.RUNNING)
    second = await restart()
    assert set(second.inventory.instances) == {M, A}
    known = second.inventory.instances[A]
    assert (known.master_key, known.receiver_state) == (M, ThreadState.RUNNING)
    assert (known.seen_at, known.checked_at) == (0.0, 0.0), "monotonic times do not survive a restart"
    assert known.last_check_outcome is CheckOutcome.UNKNOWN


async def test_a_masters_lossless_semi_sync_state_survives_a_restart(restart: Any) -> None:
    """If the master dies before it is polled again, its unreachable replicas must still count."""
    first = await restart()
    assert first.observe(M, 10.0, **{**LOSSLESS, "semi_sync_master_no_tx": 0}).semi_sync_unbroken
    second = await restart()
    assert second.inventory.instances[M].semi_sync_unbroken
    assert second.observe(M, 20.0, **{**LOSSLESS, "semi_sync_master_no_tx": 0}).semi_sync_unbroken


async def test_the_no_tx_counter_reveals_a_semi_sync_lapse_during_a_restart(restart: Any) -> None:
    first = await restart()
    known = merge(None, _observation(LOSSLESS | {"semi_sync_master_no_tx": 0}), now=10.0, utc="")
    assert known.semi_sync_unbroken
    first.observe(M, 10.0, **{**LOSSLESS, "semi_sync_master_no_tx": 0})
    second = await restart()
    assert not second.observe(M, 20.0, **LOSSLESS).semi_sync_unbroken, (
        "three commits that nobody acknowledged"
    )


def _observation(facts: dict[str, Any]) -> Observation:
    return Observation(key=M, outcome=CheckOutcome.OK, instance=Instance(key=M, **facts))


async def test_a_server_is_restored_even_if_its_stored_state_is_corrupt(restart: Any) -> None:
    first = await restart()
    first.observe(M, 10.0)
    second = await restart()
    (stored,) = await second.store.instances.load_all()
    await second.store.instances.upsert_many([replace(stored, facts="{not json")])
    third = await restart()
    assert third.inventory.instances[M] == Instance(key=M)


async def test_a_follower_does_not_store_servers(restart: Any) -> None:
    follower = await restart(is_leader=False)
    follower.observe(M, 10.0)
    after = await restart()
    assert not after.inventory.instances


async def _has_stored_servers(process: NodeProcess, count: int) -> bool:
    return len(await process.store.instances.load_all()) == count


async def test_registrations_are_applied_and_an_ended_downtime_is_removed(restart: Any) -> None:
    process = await restart()
    process.observe(A, 10.0)
    now = utc_now()
    rule = CandidateRule(key=A, promotion_rule="prefer", last_suggested=now, expires_at=add_seconds(now, 60))
    await process.store.registrations.register_candidate(rule)
    down = Downtime(key=A, owner="me", reason="disk", begins_at=now, ends_at=add_seconds(now, 60))
    await process.store.registrations.begin_downtime(down)
    await process.store_sync.synchronise()
    known = process.inventory.instances[A]
    assert (known.promotion_rule, known.is_candidate) == ("prefer", True)
    assert (known.is_downtimed, known.downtime_owner, known.downtime_reason) == (True, "me", "disk")
    await process.store.registrations.end_downtime(A)
    await process.store_sync.synchronise()
    assert not process.inventory.instances[A].is_downtimed


async def test_a_cluster_gets_one_identity_once_its_master_has_been_polled(restart: Any) -> None:
    process = await restart()
    process.observe(A, 10.0, master_key=M, using_oracle_gtid=True)
    await process.store_sync.identify(process.inventory.topology(10.0))
    assert await process.store.clusters.load() == (), "its master was never read"
    process.observe(M, 11.0, replicas=(A,))
    topology = process.inventory.topology(11.0)
    await process.store_sync.identify(topology)
    await process.store_sync.identify(topology)
    (record,) = await process.store.clusters.load()
    assert record.master_key == M
    assert process.inventory.topology(11.0).clusters[0].id == record.id
    again = await restart()
    assert again.inventory.identity(record.id) is not None


async def test_forgotten_servers_are_not_restored(restart: Any) -> None:
    first = await restart()
    first.observe(M, 10.0)
    await wait_until_async(lambda: _has_stored_servers(first, 1))
    await first.store_sync.forget([M])
    second = await restart()
    assert not second.inventory.instances
