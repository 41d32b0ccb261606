"""The schema has no foreign keys, so the code deletes dependent rows itself."""

from __future__ import annotations

import pytest

from services.host.times import add_seconds
from services.model.records.recoveries import DeposedMaster, JournalEntry, JournalPhase
from services.store.clusters import StoredCluster
from services.store.errors import UnknownRecoveryError
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0, entry, recovery

DAY = 86_400


async def test_dependent_rows_are_deleted_with_their_recovery_or_cluster(store: Store) -> None:
    kept = await store.recoveries.begin(recovery("2:kept", about=entry(cluster_id="c2", failed=OTHER)))
    gone = await store.recoveries.begin(recovery("1:gone"))
    for begun in (kept, gone):
        await store.journal.add_step(begun.uid, "a step", at=T0)
        intent = JournalEntry(
            recovery_uid=begun.uid,
            term=1,
            step_no=1,
            kind="k",
            instance=MASTER,
            phase=JournalPhase.INTENT,
            detail="",
            at=T0,
        )
        await store.journal.write(intent)
    await store.recoveries.resolve(
        gone.uid, RecoveryOutcome(is_successful=False), at=T0, term=1, block_seconds=0
    )
    assert await store.audit.purge(add_seconds(T0, 9 * DAY), days=7) == 1
    assert [stored.uid for stored in await store.recoveries.page(RecoveryFilter(), now=T0)] == [kept.uid]
    for uid, count in ((kept.uid, 1), (gone.uid, 0)):
        assert (len(await store.journal.steps(uid)), len(await store.journal.entries(uid))) == (count, count)
    with pytest.raises(UnknownRecoveryError):
        await store.journal.add_step(gone.uid, "late", at=T0)
    await store.clusters.create(StoredCluster(id="c1", master_key=MASTER))
    deposed = DeposedMaster(
        cluster_id="c1", key=REPLICA, deposed_at=T0, until=T0, term=1, recovery_uid=gone.uid
    )
    await store.clusters.promote("c1", expected=MASTER, master=OTHER, at=T0, term=1, deposed=deposed)
    await store.clusters.forget("c1")
    assert await store.clusters.deposed_masters() == ()
