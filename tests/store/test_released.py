"""Stores and raft logs written by released versions are read completely and give the same API replies.

``tests/data/released/COMMIT`` holds a node's store and its API replies, as written by that commit. 291b2ca
also has a raft member's log with every kind of change, its snapshot, and the state as JSON.
"""

from __future__ import annotations

import gzip
import json
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from api.wire.instances import instance_to_wire
from api.wire.recoveries import recovery_to_wire
from services.changes.journal.explanation import read_explanation, replay
from services.cluster_record.stored_format import decode_record
from services.leadership.raft.storage import Storage
from services.leadership.replicated_store.snapshot import dump
from services.leadership.replicated_store.state_machine import StoreStateMachine
from services.model.keys import InstanceKey
from services.model.records.cluster_record import WriteState
from services.monitoring import store_sync
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.store_sync import StoreSync
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.support.nodes.releases import LAST_RELEASE

RELEASED = Path(__file__).parents[1] / "data" / "released" / "291b2ca"
RECORDED_AT = "2026-12-17T19:52:45Z"
WRITTEN_AT = {
    "291b2ca": RECORDED_AT,
    "77a7177": "2026-12-25T06:17:23Z",
    "baea723": "2026-12-26T11:21:37Z",
    "0fbb477": "2026-12-30T20:15:36Z",
    "fdc398e2": "2027-01-01T10:30:45Z",
    "bec5dec0": "2027-01-02T15:50:37Z",
    "7aaf5d29": "2027-01-04T15:33:37Z",
    "3bf5d16f": "2027-01-09T15:46:48Z",
}
VOLATILE_FIELDS = {
    *("Uptime", "LastSeenTimestamp", "IsLastCheckValid", "IsUpToDate", "IsRecentlyChecked"),
    *("SecondsSinceLastSeen", "ElapsedDowntime", "Problems", "LastDiscoveryLatency", "LastIOError"),
    *("BinlogCoordinatesStaleSeconds", "LastCheckOutcome", "LastCheckError", "LastCheckPartialSuccess"),
    "ReplicationChannels",
}
"""Fields that the store does not keep, or that changed between the reply and the last write."""
MOVED_SINCE_WRITTEN = {"7aaf5d29": {"ReadBinlogCoordinates", "ExecBinlogCoordinates", "RelaylogCoordinates"}}
"""That store was last written before a replica had reconnected to the successor."""


def test_the_data_of_each_released_store_is_kept() -> None:
    stores = RELEASED.parent.glob("*/orchestray.db.gz")
    assert {store.parent.name for store in stores} == set(WRITTEN_AT) >= {LAST_RELEASE}


def recorded_reply(name: str, release: str = RELEASED.name) -> Any:
    return json.loads((RELEASED.with_name(release) / f"{name}.json").read_text())


def without_new_fields(recorded: Any, current: Any) -> Any:
    """Return ``current`` without the fields that ``recorded`` does not have."""
    if isinstance(recorded, dict) and isinstance(current, dict):
        return {
            name: without_new_fields(value, current[name])
            for name, value in recorded.items()
            if name in current
        }
    return current


@pytest.fixture
async def store(release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Store]:
    monkeypatch.setattr(store_sync, "utc_now", lambda: WRITTEN_AT[release])  # registrations expire
    file = tmp_path / "orchestray.db"
    file.write_bytes(gzip.decompress((RELEASED.with_name(release) / "orchestray.db.gz").read_bytes()))
    opened = await Store.open(file)
    yield opened
    await opened.close()


@pytest.mark.parametrize("release", WRITTEN_AT)
async def test_the_topology_of_a_released_store_is_unchanged(store: Store, release: str) -> None:
    inventory = Inventory(InventoryPolicy())
    await StoreSync(store, inventory, lambda *_: None).load()
    instances = inventory.topology(time.monotonic()).instances.values()
    current = {
        str(instance.key): json.loads(json.dumps(instance_to_wire(instance))) for instance in instances
    }
    recorded = recorded_reply("all-instances", release)
    assert len(current) == len(recorded) == 4
    for before in recorded:
        after = current[f"{before['Key']['Hostname']}:{before['Key']['Port']}"]
        volatile = VOLATILE_FIELDS | MOVED_SINCE_WRITTEN.get(release, set())
        kept = {name: value for name, value in before.items() if name not in volatile}
        assert without_new_fields(kept, after) == kept


@pytest.mark.parametrize("release", WRITTEN_AT)
async def test_clusters_of_a_released_store_get_records_before_the_first_poll(
    store: Store, release: str
) -> None:
    inventory = Inventory(InventoryPolicy())
    sync = StoreSync(store, inventory, lambda *_: None)
    sync.is_leader = True
    await sync.load()
    await sync.save_cluster_records()
    successor = InstanceKey(*recorded_reply("audit-recovery", release)[0]["SuccessorKey"].values())
    records = map(decode_record, (await store.cluster_records.load()).values())
    (record,) = (record for record in records if record.master == successor)
    assert record.writes is WriteState.WRITABLE and record.gtid_set


@pytest.mark.parametrize("release", WRITTEN_AT)
async def test_the_recovery_in_a_released_store_is_unchanged(store: Store, release: str) -> None:
    (recorded,) = recorded_reply("audit-recovery", release)
    (recovery,) = await store.recoveries.page(RecoveryFilter(), now=WRITTEN_AT[release])
    assert without_new_fields(recorded, json.loads(json.dumps(recovery_to_wire(recovery)))) == recorded


@pytest.mark.parametrize("release", ["291b2ca"])
async def test_the_journal_registrations_and_audit_of_a_released_store_are_unchanged(store: Store) -> None:
    found = await store.recoveries.page(RecoveryFilter(), now=RECORDED_AT)
    assert len(await store.journal.steps(found[0].uid)) == 12
    assert len(await store.journal.entries(found[0].uid)) == 27
    assert len(await store.audit.page()) == 11
    assert len(await store.registrations.downtimes(RECORDED_AT)) == 3
    assert len(await store.registrations.maintenances(RECORDED_AT)) == 1
    assert len(await store.pools.members(RECORDED_AT)) == 2
    assert [(tag.name, tag.value) for tag in await store.tags.tags()] == [("tagged", "compat=1")]
    assert [cluster.alias for cluster in await store.clusters.load()] == ["compat-alias", "", ""]
    assert len(await store.clusters.deposed_masters()) == 1
    assert len(await store.detections.page(now=RECORDED_AT)) == 1


@pytest.mark.parametrize("release", ["77a7177"])
async def test_a_released_recovery_record_is_read_and_replayed(store: Store, release: str) -> None:
    (recovery,) = await store.recoveries.page(RecoveryFilter(), now=WRITTEN_AT[release])
    (decision,) = read_explanation(await store.journal.entries(recovery.uid)).decisions
    assert decision.candidate == recovery.successor_key
    # That release promoted a downtimed replica, which the current planner skips.
    assert [replica.key for replica in decision.frozen.reachable if replica.is_downtimed] == [
        decision.candidate
    ]
    assert (
        replay(decision)[1] == "recorded: 127.0.0.1:16836 is promoted; replayed: 127.0.0.1:28865 is promoted"
    )


def in_released_schema(dumped: dict[str, Any]) -> dict[str, Any]:
    """Reduce a dump of the replicated state to the tables and columns of the released version."""
    recorded = recorded_reply("raft-state")
    tables = {}
    for name, before in recorded["tables"].items():
        table = dumped["tables"][name]
        places = [table["columns"].index(column) for column in before["columns"]]
        rows = [[row[place] for place in places] for row in table["rows"]]
        tables[name] = {"columns": before["columns"], "rows": rows}
    return {**recorded, "known": dumped["known"], "tables": tables}


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[tuple[Store, StoreStateMachine]]:
    """Provide the empty store and the state machine of a raft member."""
    opened = await Store.open(tmp_path / "member.db")
    yield opened, StoreStateMachine(opened.database, recorded_reply("raft-state")["member"])
    await opened.close()


async def test_a_released_raft_log_is_applied_whole(
    member: tuple[Store, StoreStateMachine], tmp_path: Path
) -> None:
    """The log contains every kind of command."""
    store, machine = member
    file = tmp_path / "raft.db"
    file.write_bytes(gzip.decompress((RELEASED / "raft.db.gz").read_bytes()))
    name = recorded_reply("raft-state")["member"]
    storage = Storage(file, name, frozenset({name}))
    stored = await storage.open()
    await storage.close()
    storage.end()
    commands = [(entry.index, entry.command) for entry in stored.entries if entry.command is not None]
    assert len(commands) == 70
    assert await machine.begin(is_new=True) == 0
    for index, command in commands:
        await machine.apply(index, command)
    assert in_released_schema(await store.database.read(dump)) == recorded_reply("raft-state")


async def test_a_released_raft_snapshot_is_restored(member: tuple[Store, StoreStateMachine]) -> None:
    store, machine = member
    await machine.begin(is_new=True)
    await machine.restore(71, (RELEASED / "raft-snapshot.bin").read_bytes())
    assert in_released_schema(await store.database.read(dump)) == recorded_reply("raft-state")
