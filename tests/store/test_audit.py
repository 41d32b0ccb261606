"""Listing the audit log, and purging old records."""

from __future__ import annotations

from services.host.times import add_seconds
from services.model.records.recoveries import AuditEntry
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0, detection, entry, recovery

DAY = 86_400


async def test_the_audit_is_listed_newest_first_by_page_and_instance(store: Store) -> None:
    for n in range(22):
        key = MASTER if n % 2 else REPLICA
        await store.audit.add(AuditEntry(at=T0, type="forget", instance=key, message=f"{n}"))
    first, second = [await store.audit.page(page=n) for n in (0, 1)]
    assert [row.message for row in (*first, *second)] == [f"{n}" for n in reversed(range(22))]
    assert len(first) == 20
    assert first[0].id >= 22
    assert first[0] == AuditEntry(id=first[0].id, at=T0, type="forget", instance=MASTER, message="21")
    assert [row.message for row in await store.audit.page(instance=REPLICA)] == [
        f"{n}" for n in range(20, -1, -2)
    ]


async def test_purging_removes_old_records_unless_they_are_still_active(store: Store) -> None:
    end = RecoveryOutcome(is_successful=True, successor_key=REPLICA)
    for n, block_seconds in enumerate((0, 100 * DAY)):
        about = entry(cluster_id=f"ended{n}", failed=OTHER)
        await store.recoveries.begin(recovery(f"{n}:x", about=about))
        await store.journal.add_step(f"{n}:x", "step", at=T0)
        await store.recoveries.resolve(f"{n}:x", end, at=T0, term=1, block_seconds=block_seconds)
    await store.recoveries.begin(recovery("2:running", about=entry(cluster_id="running")))
    await store.detections.add(detection(), active_seconds=60)
    await store.detections.add(detection(about=entry(failed=REPLICA)), active_seconds=100 * DAY)
    await store.audit.add(AuditEntry(at=T0, type="x"))
    await store.audit.add(AuditEntry(at=add_seconds(T0, 8 * DAY), type="y"))

    assert await store.audit.purge(add_seconds(T0, 7 * DAY), days=7) == 0, "not old enough"
    now = add_seconds(T0, 7 * DAY + 1)
    assert await store.audit.purge(now, days=7) == 3

    assert [kept.uid for kept in await store.recoveries.page(now=now)] == ["2:running", "1:x"]
    assert await store.journal.steps("0:x") == (), "steps go with their recovery"
    assert len(await store.journal.steps("1:x")) == 1
    assert [kept.analysis_entry.analyzed_instance_key for kept in await store.detections.page(now=now)] == [
        REPLICA
    ]
    assert [row.type for row in await store.audit.page()] == ["y"]


async def test_an_audit_id_is_not_reused_after_a_purge(store: Store) -> None:
    await store.audit.add(AuditEntry(at=T0, type="x"))
    (first,) = await store.audit.page()
    await store.audit.purge(add_seconds(T0, 9 * DAY), days=7)
    await store.audit.add(AuditEntry(at=T0, type="y"))
    (second,) = await store.audit.page()
    assert second.id > first.id
