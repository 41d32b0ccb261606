"""Tests the routes that read the audit log and the analysis changelog."""

from __future__ import annotations

from dataclasses import replace

import httpx

from services.model.instance import CheckOutcome
from services.model.records.recoveries import AuditEntry
from tests.support.outside.orchestrator_shapes import shape_mismatches
from tests.unit.api.app_client import get_json
from tests.unit.api.memory_node import ALONE, M, MemoryNode, fleet, settings


async def test_the_audit_is_paged_newest_first_and_can_be_filtered_by_server(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    for number in range(25):
        key = ALONE if number % 2 else M
        entry = AuditEntry(at="2026-11-22T20:46:24Z", type="test", instance=key, message=str(number))
        await node.store.audit.add(entry)
    node.settings = settings(AuditToBackendDB=False)
    assert await get_json(http, "audit") == [], "AuditToBackendDB is off"
    node.settings = settings()
    newest = await get_json(http, "audit")
    assert shape_mismatches(newest, "[Audit]") == []
    assert [row["Message"] for row in newest] == [str(number) for number in range(24, 4, -1)]
    assert await get_json(http, "audit/0") == newest
    assert [row["Message"] for row in await get_json(http, "audit/1")] == ["4", "3", "2", "1", "0"]
    of_one = await get_json(http, "audit/instance/users/3306/0")
    assert {row["AuditInstanceKey"]["Hostname"] for row in of_one} == {ALONE.hostname}
    assert len(of_one) == 12
    assert await get_json(http, "audit/instance/users/3306/1") == []


async def test_a_snapshot_of_topologies_is_kept_in_the_audit(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert (await get_json(http, "snapshot-topologies"))["Details"].endswith("ms")
    node.settings = settings(AuditToBackendDB=True)
    kept = {row["AuditInstanceKey"]["Hostname"]: row["Message"] for row in await get_json(http, "audit")}
    assert kept.pop("") == "GET /api/snapshot-topologies, by 127.0.0.1"
    assert set(kept) == {M.hostname, ALONE.hostname}
    assert (
        kept[M.hostname].strip().removesuffix(", by 127.0.0.1")
        == (await get_json(http, "topology/orders"))["Details"]
    )


async def test_the_analysis_changelog_records_when_a_problem_ends(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert await get_json(http, "replication-analysis-changelog") == []
    node.set_instances([replace(fleet()[0], last_check_outcome=CheckOutcome.REFUSED), *fleet()[1:]])
    node.changelog.note(node.analysis, "2026-11-22T20:46:24Z")
    node.changelog.note((), "2026-11-22T20:46:25Z")
    changes = await get_json(http, "replication-analysis-changelog")
    assert shape_mismatches(changes, "[Changelog]") == []
    assert changes
    assert changes[0]["Changelog"][-1] == "2026-11-22 20:46:25;NoProblem,"
