"""Tests the web UI's routes for history."""

from __future__ import annotations

from dataclasses import replace

import httpx
import pytest

from services.model.keys import NO_KEY
from services.model.records.recoveries import AnalysisEntry, AuditEntry, FailureDetection, Recovery
from tests.unit.api.memory_node import R1, R2, M, MemoryNode


async def all_pages(http: httpx.AsyncClient, query: str = "") -> list[dict[str, object]]:
    found, before = [], ""
    while True:
        page = (
            await http.get("/api/v2/audit", params={"before": before, **dict(httpx.QueryParams(query))})
        ).json()
        found += page["Entries"]
        before = page["Before"]
        if not before:
            return found


async def test_paging_returns_each_audit_entry_exactly_once(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    """The entries are of all kinds, and many have the same timestamp."""
    store = node.store
    entry = AnalysisEntry(
        analyzed_instance_key=M, analysis="DeadMaster", cluster_name=str(M), cluster_id="c-orders"
    )
    for number in range(130):
        at = f"2026-11-22T20:{number // 60:02}:00Z"
        await store.audit.add(AuditEntry(at=at, type="begin-downtime", instance=R1, message=f"no. {number}"))
    for number in range(3):
        at = f"2026-11-22T20:01:0{number}Z"
        failed = replace(entry, cluster_id=f"c{number}")
        recovery = Recovery(uid=f"{number}:a", analysis_entry=failed, recovery_start_timestamp=at, term=0)
        await store.recoveries.begin(recovery)
        detection = FailureDetection(
            analysis_entry=entry, is_actionable=bool(number), recovery_start_timestamp=at
        )
        await store.detections.add(detection, active_seconds=1)
    found = await all_pages(http)
    assert len(found) == len({(row["Kind"], row["Type"], row["Id"]) for row in found})
    assert sum(row["Kind"] == "change" for row in found) == 130
    assert sum(row["Kind"] == "recovery" for row in found) == 3
    assert [row["At"] for row in found] == sorted((str(row["At"]) for row in found), reverse=True)
    assert len(await all_pages(http, "kind=change&text=NO. 1")) == 41  # 1, 10 to 19, 100 to 129
    assert [row["Sentence"] for row in await all_pages(http, "kind=recovery&text=dead")] == []


async def test_audit_entries_are_filtered_by_cluster_and_time(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    for key, hour in ((R1, 1), (R2, 2), (NO_KEY, 3)):
        entry = AuditEntry(
            at=f"2026-11-22T0{hour}:00:00Z", type="leader", instance=key, message="vm acts with term 1"
        )
        await node.store.audit.add(entry)
    assert len(await all_pages(http, "cluster=orders")) == 2
    assert [
        row["At"] for row in await all_pages(http, "from=2026-11-22T02:00:00Z&until=2026-11-22 02:30:00")
    ] == ["2026-11-22T02:00:00Z"]
    assert len(await all_pages(http, "text=%25")) == 0
    for query in ("from=yesterday", "kind=gossip", "before=x%2B1", "cluster=nowhere"):
        assert (await http.get(f"/api/v2/audit?{query}")).json()["Code"] == "ERROR"


@pytest.mark.parametrize("page", ["0", "99999999999999999999", "x"])
async def test_without_recoveries_any_page_parameter_gives_an_empty_last_page(
    http: httpx.AsyncClient, page: str
) -> None:
    assert (await http.get(f"/api/v2/recoveries?page={page}")).json() == {"Recoveries": [], "IsLast": True}
