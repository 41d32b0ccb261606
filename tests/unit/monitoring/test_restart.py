"""What of the topology survives a restart of everything, on a real store."""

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
from tests.support.mysql.servers import wait_until_async

M, A = InstanceKey("m", 3306), InstanceKey("a", 3306)
LOSSLESS: dict[str, Any] = {
    "semi_sync_master_enabled": True,
    "semi_sync_master_status": True,
    "semi_sync_master_wait_point": "AFTER_SYNC",
    "semi_sync_master_timeout_ms": 2**64 - 1,
    "semi_sync_master_no_tx": 3,
    "uptime_seconds": 500,
}


class Process:
    """One life of a node: a inventory over the store in ``path``."""

    def __init__(self, store: Store, *, acts: bool = True) -> None:
        self.store = store
        self.inventory = Inventory(InventoryPolicy())
        self.store_sync = StoreSync(store, self.inventory, lambda *_: None)
        self.store_sync.acts = acts

    def see(self, key: InstanceKey, now: float, **facts: Any) -> Instance:
        if key not in self.inventory.instances:
            self.inventory.add(key, now, explicit=True)
        seen = Observation(key=key, outcome=CheckOutcome.OK, instance=Instance(key=key, **facts))
        changes = self.inventory.observe([seen], now=now, utc=utc_now())
        self.store_sync.save(changes.polled)
        return self.inventory.instances[key]


@pytest.fixture
async def lives(tmp_path: Path) -> AsyncIterator[Any]:
    """``await lives()``: a process that has loaded what the ones before it left; they have ended."""
    running: list[Process] = []

    async def end() -> None:
        while running:
            await running.pop().store_sync.close()

    async def begin(*, acts: bool = True, beside: bool = False) -> Process:
        if not beside:
            await end()
        process = Process(await Store.open(tmp_path / "orchestray.db"), acts=acts)
        await process.store_sync.load()
        running.append(process)
        return process

    yield begin
    await end()


async def test_servers_are_known_again_and_not_taken_for_checked(lives: Any) -> None:
    first = await lives()
    first.see(M, 10.0, server_uuid="u-m", version="9.7.0", replicas=(A,))
    first.see(A, 11.0, master_key=M, using_oracle_gtid=True, receiver_state=ThreadState.RUNNING)
    second = await lives()
    assert set(second.inventory.instances) == {M, A}
    known = second.inventory.instances[A]
    assert (known.master_key, known.receiver_state) == (M, ThreadState.RUNNING)
    assert (known.seen_at, known.checked_at) == (0.0, 0.0), "of a clock that has ended"
    assert known.last_check_outcome is CheckOutcome.UNKNOWN


async def test_rule_3_that_a_master_was_lossless_survives_a_restart(lives: Any) -> None:
    """Should it die before it is seen again, its unreachable replicas still count."""
    first = await lives()
    assert first.see(M, 10.0, **{**LOSSLESS, "semi_sync_master_no_tx": 0}).semi_sync_unbroken
    second = await lives()
    assert second.inventory.instances[M].semi_sync_unbroken
    assert second.see(M, 20.0, **{**LOSSLESS, "semi_sync_master_no_tx": 0}).semi_sync_unbroken


async def test_rule_3_the_servers_counter_shows_a_lapse_during_a_restart(lives: Any) -> None:
    first = await lives()
    known = merge(None, _seen(LOSSLESS | {"semi_sync_master_no_tx": 0}), now=10.0, utc="")
    assert known.semi_sync_unbroken
    first.see(M, 10.0, **{**LOSSLESS, "semi_sync_master_no_tx": 0})
    second = await lives()
    assert not second.see(M, 20.0, **LOSSLESS).semi_sync_unbroken, "three commits that nobody acknowledged"


def _seen(facts: dict[str, Any]) -> Observation:
    return Observation(key=M, outcome=CheckOutcome.OK, instance=Instance(key=M, **facts))


async def test_facts_that_cannot_be_read_do_not_lose_the_server(lives: Any) -> None:
    first = await lives()
    first.see(M, 10.0)
    second = await lives()
    (stored,) = await second.store.instances.load_all()
    await second.store.instances.upsert_many([replace(stored, facts="{not json")])
    third = await lives()
    assert third.inventory.instances[M] == Instance(key=M)


async def test_only_the_acting_node_writes(lives: Any) -> None:
    idle = await lives(acts=False)
    idle.see(M, 10.0)
    after = await lives()
    assert not after.inventory.instances


async def _stored(process: Process, count: int) -> bool:
    return len(await process.store.instances.load_all()) == count


async def test_what_people_registered_is_applied_and_taken_back(lives: Any) -> None:
    process = await lives()
    process.see(A, 10.0)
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


async def test_a_cluster_gets_one_identity_once_its_top_was_seen(lives: Any) -> None:
    process = await lives()
    process.see(A, 10.0, master_key=M, using_oracle_gtid=True)
    await process.store_sync.identify(process.inventory.topology(10.0))
    assert await process.store.clusters.load() == (), "its master was never read"
    process.see(M, 11.0, replicas=(A,))
    topology = process.inventory.topology(11.0)
    await process.store_sync.identify(topology)
    await process.store_sync.identify(topology)
    (record,) = await process.store.clusters.load()
    assert record.master_key == M
    assert process.inventory.topology(11.0).clusters[0].id == record.id
    again = await lives()
    assert again.inventory.identity(record.id) is not None


async def test_forgotten_servers_are_not_known_again(lives: Any) -> None:
    first = await lives()
    first.see(M, 10.0)
    await wait_until_async(lambda: _stored(first, 1))
    await first.store_sync.forget([M])
    second = await lives()
    assert not second.inventory.instances
