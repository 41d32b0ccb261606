"""How the page tells the end of an outage whose failover was refused."""

import json

import pytest

from services.changes.journal.store_journal import FACTS_KIND
from services.model.records.notes import NoteCode
from services.model.records.recoveries import AnalysisEntry, JournalEntry, JournalPhase, Recovery
from services.store.recoveries import RecoveryOutcome
from services.views.recoveries import load_aftermath
from services.views.words import ShortNames
from tests.unit.api.app_client import memory_node
from tests.unit.api.memory_node import R1, M

ENTRY = AnalysisEntry(analyzed_instance_key=M, analysis="DeadMaster", cluster_name=str(M), cluster_id="c")


async def stored(store, uid, at, outcome):
    await store.recoveries.begin(Recovery(uid=uid, analysis_entry=ENTRY, recovery_start_timestamp=at, term=0))
    return await store.recoveries.resolve(uid, outcome, at=at, term=0, block_seconds=0)


@pytest.mark.parametrize(
    ("silent_seconds", "sentence"),
    [
        (10.5, "orders-2 was promoted later."),
        (9.5, "orders-2 was promoted later."),  # it died at 00.7, and the promotion began at 10.2
        (0.1, "orders-1 came back."),
    ],
)
async def test_a_master_came_back_only_if_it_was_seen_after_the_refusal(tmp_path, silent_seconds, sentence):
    async with memory_node(tmp_path) as node:
        store, at = node.store, "2026-11-22T20:46:10Z"
        refused = await stored(store, "1:a", "2026-11-22T20:46:00Z", RecoveryOutcome(is_successful=False))
        await stored(store, "2:b", at, RecoveryOutcome(is_successful=True, successor_key=R1))
        facts = [{"code": NoteCode.LAST_CONTACT, "after": 0, "fields": {"seconds": silent_seconds}}]
        await store.journal.write(
            JournalEntry(
                recovery_uid="2:b",
                term=0,
                step_no=0,
                kind=FACTS_KIND,
                phase=JournalPhase.DONE,
                detail=json.dumps(facts),
                at=at,
            )
        )

        assert await load_aftermath(store, refused, node.topology, ShortNames([M, R1])) == sentence
