"""Puts recoveries in the store of a `MemoryNode`."""

from __future__ import annotations

from typing import Any

from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, Recovery
from services.store.recoveries import RecoveryOutcome
from tests.unit.api.memory_node import R1, R2, TOKEN, M, MemoryNode

START = "2026-11-22T20:46:24Z"
END = "2026-11-22T20:46:26Z"


def entry(key: InstanceKey = M, **facts: Any) -> AnalysisEntry:
    given = {
        "analyzed_instance_key": key,
        "analysis": "DeadMaster",
        "cluster_name": str(key),
        "cluster_alias": "orders",
        "cluster_id": "c-orders",
        "count_replicas": 2,
        "replicas": (R1, R2),
    }
    return AnalysisEntry(**{**given, **facts})


async def store_recovery(
    node: MemoryNode, uid: str, *, start: str = START, end: str = END,
    analysis: AnalysisEntry | None = None, outcome: RecoveryOutcome | None = None,
) -> Recovery:  # fmt: skip
    """Store a finished recovery, or a running one if ``end`` is empty."""
    recovery = Recovery(
        uid=uid,
        analysis_entry=analysis or entry(),
        recovery_start_timestamp=start,
        term=0,
        processing_node_hostname="node-1",
        processing_node_token=TOKEN,
        type="MasterRecovery",
    )
    recovery = await node.store.recoveries.begin(recovery, automatic=False)
    if end:
        outcome = outcome or RecoveryOutcome(
            is_successful=True, successor_key=R1, participating_instance_keys=(R2, R1)
        )
        recovery = await node.store.recoveries.resolve(uid, outcome, at=end, term=0, block_seconds=3600)
    return recovery
