"""Each recovery in the store is counted once, with the duration of its steps."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from services.changes.journal.explanation import RECORD_KIND, record_to_json
from services.changes.journal.recovery_record import RecoveryRecord, StepRun
from services.host.times import add_seconds, utc_now
from services.model.keys import InstanceKey
from services.model.records.recoveries import (
    MASTER_RECOVERY,
    AnalysisEntry,
    JournalEntry,
    JournalPhase,
    Recovery,
)
from services.monitoring.measuring.totals import Totals
from services.node.recovery_totals import RecoveryTotals, stage_durations
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.store.store import Store

A, B = InstanceKey("a", 3306), InstanceKey("b", 3306)


def _run(number: int, kind: StepKind, began: float, took: float) -> StepRun:
    return StepRun(step=Step(number=number, stage=number, kind=kind, instance=A), began=began, took=took)


STEPS = [
    _run(1, StepKind.MAKE_WRITABLE, 0.05, 0.02),
    _run(2, StepKind.REPOINT, 0.1, 0.05),
    _run(3, StepKind.REPOINT, 0.11, 0.09),
]


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "store.sqlite3")
    yield store
    await store.close()


async def _begin(store: Store, uid: str, cluster: str) -> None:
    entry = AnalysisEntry(
        analyzed_instance_key=A, analysis="DeadMaster", cluster_name="a:3306", cluster_id=cluster
    )
    await store.recoveries.begin(
        Recovery(
            uid=uid,
            analysis_entry=entry,
            recovery_start_timestamp=utc_now(),
            term=1,
            type=MASTER_RECOVERY,
            recovery_type="MasterRecoveryGTID",
        ),
        automatic=False,
    )


async def _end(store: Store, uid: str, *, success: bool = True, at: str = "") -> None:
    record = RecoveryRecord(steps=STEPS)
    entry = JournalEntry(
        recovery_uid=uid,
        term=1,
        step_no=0,
        kind=RECORD_KIND,
        phase=JournalPhase.DONE,
        detail=record_to_json(record),
        at=utc_now(),
    )
    await store.journal.write(entry)
    outcome = RecoveryOutcome(is_successful=success, successor_key=B)
    await store.recoveries.resolve(uid, outcome, at=at or utc_now(), term=1, block_seconds=0)


def test_steps_of_one_kind_are_one_stage() -> None:
    assert stage_durations(STEPS) == {"open": pytest.approx(0.02), "repoint": pytest.approx(0.1)}


async def test_a_recovery_is_counted_once_after_it_ends(store: Store) -> None:
    await _begin(store, "old", "c0")
    await _end(store, "old", at=add_seconds(utc_now(), -60))
    totals = Totals()
    counter = RecoveryTotals(store, totals)
    await _begin(store, "1", "c1")
    await _begin(store, "2", "c2")
    await counter.update()
    assert totals.recoveries == {}, "one ended before counting began, two are running"
    await _end(store, "2", success=False)
    await counter.update()
    await _end(store, "1")
    await counter.update()
    await counter.update()
    assert totals.recoveries == {("DeadMaster", "success"): 1, ("DeadMaster", "failed"): 1}
    assert totals.recovery_seconds.sum == pytest.approx(0.4)
    assert totals.stages == {"open": 2, "repoint": 2}
    assert totals.stage_seconds["repoint"] == pytest.approx(0.2)


async def test_a_recovery_counts_as_unacknowledged_until_acknowledged(store: Store) -> None:
    totals = Totals()
    counter = RecoveryTotals(store, totals)
    await _begin(store, "1", "c1")
    await _end(store, "1")
    await counter.update()
    assert totals.unacknowledged == {("DeadMaster", "success"): 1}
    await store.recoveries.acknowledge(RecoveryFilter(uid="1"), owner="me", comment="seen", at=utc_now())
    await counter.update()
    assert totals.unacknowledged == {}
