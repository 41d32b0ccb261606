"""The steps and the journal, from which a restarted leader resumes an interrupted recovery."""

from __future__ import annotations

from dataclasses import replace

import pytest
from sqlalchemy import insert

from services.host.times import add_seconds
from services.model.keys import NO_KEY
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.store.backend import Backend
from services.store.errors import StaleTermError, UnknownRecoveryError
from services.store.recoveries import RecoveryOutcome
from services.store.schema import LEASE
from services.store.store import Store
from tests.store.samples import REPLICA, T0, entry, recovery


def journal_entry(
    uid: str = "1:a", step_no: int = 0, phase: JournalPhase = JournalPhase.INTENT
) -> JournalEntry:
    return JournalEntry(
        recovery_uid=uid,
        term=1,
        step_no=step_no,
        kind="stop-receiver",
        instance=REPLICA,
        phase=phase,
        detail='{"retrieved": "uuid:1-5"}',
        at=T0,
    )


async def test_an_unfinished_recovery_is_loaded_with_its_journal_in_order(backend: Backend) -> None:
    store = await Store.open(backend)
    registered = await store.recoveries.begin(recovery("1:a"))
    await store.recoveries.begin(recovery("2:b", about=entry(cluster_id="c2")))
    await store.recoveries.begin(recovery("3:c", about=entry(cluster_id="c3")))
    written = [journal_entry(step_no=n, phase=phase) for n in (0, 1) for phase in JournalPhase]
    for row in written:
        await store.journal.write(row)
    await store.journal.write(journal_entry("3:c"))
    await store.recoveries.resolve(
        "3:c", RecoveryOutcome(is_successful=False), at=T0, term=1, block_seconds=1
    )
    await store.close()  # like a kill, closing writes nothing more

    store = await Store.open(backend)
    first, second = await store.journal.open_recoveries()
    assert first.recovery == registered
    assert [replace(row, id=0) for row in first.journal] == written
    assert [row.id for row in first.journal] == sorted({row.id for row in first.journal})
    assert (second.recovery.uid, second.journal) == ("2:b", ())
    assert await store.journal.entries("1:a") == first.journal
    assert len(await store.journal.entries("3:c")) == 1, "the journal of an ended one can still be read"
    await store.close()


async def test_an_entry_need_not_be_about_a_server(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await store.journal.write(replace(journal_entry(), instance=NO_KEY))
    (read,) = await store.journal.entries("1:a")
    assert read.instance == NO_KEY


async def test_a_leader_of_an_earlier_term_writes_no_journal(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    lease = {"name": "leader", "node_id": "other", "term": 2, "counter": 1, "length_ms": 3000}
    await store.database.write(lambda c: c.execute(insert(LEASE).values(lease)))
    with pytest.raises(StaleTermError):
        await store.journal.write(journal_entry())
    await store.journal.write(replace(journal_entry(), term=2))
    assert [row.term for row in await store.journal.entries("1:a")] == [2]


async def test_entries_written_together_are_written_all_or_none(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await store.journal.write(journal_entry(step_no=1), journal_entry(step_no=2), journal_entry(step_no=3))
    assert [row.step_no for row in await store.journal.entries("1:a")] == [1, 2, 3]
    lease = {"name": "leader", "node_id": "other", "term": 2, "counter": 1, "length_ms": 3000}
    await store.database.write(lambda c: c.execute(insert(LEASE).values(lease)))
    with pytest.raises(StaleTermError):
        await store.journal.write(replace(journal_entry(), term=2), journal_entry())
    with pytest.raises(UnknownRecoveryError):
        await store.journal.write(replace(journal_entry(), term=2), replace(journal_entry("9:z"), term=2))
    assert len(await store.journal.entries("1:a")) == 3
    await store.journal.write()
    assert len(await store.journal.entries("1:a")) == 3


async def test_steps_written_together_keep_their_order_and_times(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    lines = [(add_seconds(T0, n), f"step {n}") for n in (3, 1, 2)]
    await store.journal.add_steps("1:a", lines)
    await store.journal.add_steps("1:a", [])
    assert [(step.audit_at, step.message) for step in await store.journal.steps("1:a")] == lines


async def test_steps_are_listed_oldest_first(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await store.recoveries.begin(recovery("2:b", about=entry(cluster_id="c2")))
    for n in range(3):
        await store.journal.add_step("1:a", f"step {n}", at=T0)
    await store.journal.add_step("2:b", "other", at=T0)
    steps = await store.journal.steps("1:a")
    assert [(step.recovery_uid, step.audit_at, step.message) for step in steps] == [
        ("1:a", T0, f"step {n}") for n in range(3)
    ]
    assert await store.journal.steps("9:z") == ()


async def test_steps_and_entries_of_an_unknown_recovery_are_refused(store: Store) -> None:
    with pytest.raises(UnknownRecoveryError):
        await store.journal.add_step("9:z", "step", at=T0)
    with pytest.raises(UnknownRecoveryError):
        await store.journal.write(journal_entry("9:z"))


async def test_post_hooks_of_an_ended_recovery_are_listed_as_unfinished_until_done(store: Store) -> None:
    hooks = replace(journal_entry(), kind="post-hooks")
    ends = RecoveryOutcome(is_successful=False)
    for uid in ("1:a", "2:b", "3:c"):
        await store.recoveries.begin(recovery(uid, about=entry(cluster_id=uid)))
        await store.journal.write(journal_entry(uid), replace(hooks, recovery_uid=uid, detail=f"of {uid}"))
    assert await store.journal.unfinished("post-hooks") == (), "none has ended"
    for uid in ("1:a", "2:b"):
        await store.recoveries.resolve(uid, ends, at=T0, term=1, block_seconds=1)
    found = await store.journal.unfinished("post-hooks")
    assert [(unfinished.recovery.uid, [e.detail for e in unfinished.journal]) for unfinished in found] == [
        ("1:a", ["of 1:a"]),
        ("2:b", ["of 2:b"]),
    ]
    await store.journal.write(replace(hooks, recovery_uid="1:a", phase=JournalPhase.DONE))
    assert [unfinished.recovery.uid for unfinished in await store.journal.unfinished("post-hooks")] == ["2:b"]
