"""A master recovery blocks its whole cluster, while other recoveries block only single servers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.model.keys import InstanceKey
from services.model.records.recoveries import MASTER_RECOVERY, NOT_MASTER_RECOVERY, AnalysisEntry, Recovery
from services.store.errors import ClusterBlockedError
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store

NOW, LATER = "2026-11-23T08:00:00Z", "2026-11-23T08:10:00Z"


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "o.db")
    yield store
    await store.close()


def recovery_of(failed: str, *, master: bool = False, at: str = LATER) -> Recovery:
    entry = AnalysisEntry(
        analyzed_instance_key=InstanceKey(failed, 3306), analysis="x", cluster_name="m:3306", cluster_id="c1"
    )
    kinds = (MASTER_RECOVERY, "MasterRecoveryGTID") if master else ("IntermediateMaster", NOT_MASTER_RECOVERY)
    return Recovery(
        uid=f"{failed} {at}",
        analysis_entry=entry,
        recovery_start_timestamp=at,
        term=1,
        type=kinds[0],
        recovery_type=kinds[1],
    )


async def test_a_recovery_without_a_promotion_blocks_the_server_and_its_successor(store: Store) -> None:
    first = await store.recoveries.begin(recovery_of("x", at=NOW))
    outcome = RecoveryOutcome(is_successful=True, successor_key=InstanceKey("a", 3306))
    await store.recoveries.resolve(first.uid, outcome, at=NOW, term=1, block_seconds=3600.0)
    for blocked in ("x", "a"):
        with pytest.raises(ClusterBlockedError):
            await store.recoveries.begin(recovery_of(blocked))
    for free in (recovery_of("y"), recovery_of("a", master=True)):
        begun = await store.recoveries.begin(replace(free, uid=f"{free.uid} again"))
        await store.recoveries.resolve(
            begun.uid, RecoveryOutcome(is_successful=False), at=LATER, term=1, block_seconds=0.0
        )
