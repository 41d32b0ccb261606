"""The journal of a recovery in a real store."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from services.changes.journal.note_facts import facts_from_journal
from services.changes.journal.store_journal import StoreJournal
from services.leadership.election.lease_election import LeaseElection
from services.model.keys import InstanceKey
from services.model.records.notes import Note, NoteCode
from services.model.records.recoveries import AnalysisEntry, JournalEntry, JournalPhase, Recovery
from services.store.errors import StaleTermError, StoreFullError
from services.store.store import Store

UID = "1:x"
KEY = InstanceKey("m", 3306)
AT = "2026-11-23T08:00:00Z"


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "orchestray.db")
    entry = AnalysisEntry(analyzed_instance_key=KEY, analysis="DeadMaster", cluster_name="c", cluster_id="c")
    recovery = Recovery(uid=UID, analysis_entry=entry, recovery_start_timestamp=AT, term=1)
    await store.recoveries.begin(recovery)
    yield store
    await store.close()


def entry(number: int, term: int = 1) -> JournalEntry:
    return JournalEntry(
        recovery_uid=UID,
        term=term,
        step_no=number,
        kind="open",
        instance=KEY,
        phase=JournalPhase.INTENT,
        at=AT,
    )


async def test_intents_are_stored_when_write_returns(store: Store) -> None:
    journal = StoreJournal(store, UID, 1)
    await journal.write([entry(1), entry(2)])
    assert [found.step_no for found in await store.journal.entries(UID)] == [1, 2]
    await journal.close()


async def test_notes_are_stored_in_order_by_the_time_the_journal_is_closed(store: Store) -> None:
    journal = StoreJournal(store, UID, 1)
    for number in range(30):
        await journal.note(f"line {number}")
    await journal.close()
    messages = [step.message.partition(" [+")[0] for step in await store.journal.steps(UID)]
    assert messages == [f"line {number}" for number in range(30)]


async def test_the_first_line_of_a_note_shows_the_time_since_the_start(store: Store) -> None:
    """The stored timestamp has only whole seconds. Further lines of a note hold the output of a hook."""
    journal = StoreJournal(store, UID, 1)
    await journal.note("first\nprinted")
    await journal.close()
    (step,) = await store.journal.steps(UID)
    assert re.fullmatch(r"first \[\+\d{1,2}\.\d{3} s\]\nprinted", step.message)


async def test_keep_stores_pending_notes(store: Store) -> None:
    journal = StoreJournal(store, UID, 1)
    for turn in range(2):
        await journal.note(f"line {turn}")
        await journal.keep()
        assert len(await store.journal.steps(UID)) == turn + 1
    await journal.close()


async def test_a_full_store_does_not_block_notes_or_closing_the_journal(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def full(*_: Any) -> None:
        raise StoreFullError("no room")

    monkeypatch.setattr(store.journal, "add_steps", full)
    journal = StoreJournal(store, UID, 1)
    await journal.note("lost")
    monkeypatch.setattr(f"{StoreJournal.__module__}._FLUSH_TIMEOUT_SECONDS", 600.0)
    await asyncio.wait_for(journal.close(), 30)


async def test_a_write_with_a_stale_term_is_refused(store: Store) -> None:
    for _ in range(2):  # the same node restarts, and gets a higher term
        election = LeaseElection(store.database, "n", holds_node_lock=True)
        await election.step()
    journal = StoreJournal(store, UID, 1)
    with pytest.raises(StaleTermError):
        await journal.write([entry(1, term=1)])
    assert await store.journal.entries(UID) == ()
    await journal.close()


async def test_a_note_added_after_closing_is_also_stored(store: Store) -> None:
    """A background hook may finish after the journal was closed."""
    journal = StoreJournal(store, UID, 1)
    await journal.note("in time")
    await journal.close()
    await journal.note("late")
    in_time, late = [step.message for step in await store.journal.steps(UID)]
    assert in_time.startswith("in time [+")
    assert late == "late"


async def test_the_facts_of_a_note_are_read_back_regardless_of_its_wording(store: Store) -> None:
    journal = StoreJournal(store, UID, 1)
    await journal.note(Note.of(NoteCode.EVIDENCE, "any wording", text="connection refused"))
    await journal.note("candidate db2 is a plain line")
    await journal.close()
    (found,) = await store.journal.open_recoveries()
    (fact,) = facts_from_journal(found.journal)
    assert (fact.code, fact.fields) == (NoteCode.EVIDENCE, {"text": "connection refused"})
