"""Tests the read-only routes for replication rules, the audit log and internal metrics."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import httpx
import pytest

from api.routes.refused import REFUSED
from services.model.channel import Channel
from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.request_errors import RefusedError
from tests.support.outside.orchestrator_shapes import shape_mismatches
from tests.unit.api.app_client import client_of
from tests.unit.api.memory_node import ALONE, R1, R2, M, MemoryNode, fleet, settings

PAIR = "orders-2.example.com/3306/orders-1.example.com/3306"


async def get_json(http: httpx.AsyncClient, path: str) -> Any:
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 200, reply.text
    return reply.json()


async def error_of(http: httpx.AsyncClient, path: str) -> str:
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.json()["Code"]) == (500, "ERROR")
    return str(reply.json()["Message"])


# rules


async def test_can_replicate_from_checks_the_pair_and_optionally_gtid(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.set_instances([*fleet()[:1], replace(fleet()[1], server_id=2, server_uuid="b"), *fleet()[2:]])
    source = {"Hostname": M.hostname, "Port": M.port}
    for form in ("can-replicate-from", "can-replicate-from-gtid"):
        assert await get_json(http, f"{form}/{PAIR}") == {"Code": "OK", "Message": "true", "Details": source}
        assert "Cannot read instance: nobody:1" in await error_of(http, f"{form}/nobody/1/orders-1/3306")
        assert "from itself" in await error_of(http, f"{form}/orders-1/3306/orders-1/3306")
    node.set_instances(
        [*fleet()[:1], replace(fleet()[1], server_id=2, server_uuid="b", using_oracle_gtid=False)]
    )
    assert (await get_json(http, f"can-replicate-from/{PAIR}"))["Message"] == "true"
    assert (await get_json(http, f"can-replicate-from-gtid/{PAIR}"))["Message"] == "false"
    message = await error_of(http, "can-replicate-from-gtid/orders-1/3306/orders-2/3306")
    assert message.endswith("not GTID compatible or not using GTID"), "the first is a master"


async def test_restart_replica_statements_wrap_the_query_in_stop_and_start(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    path = "restart-replica-statements/orders-2/3306?q=do%201;"
    statements = ["STOP REPLICA IO_THREAD;", "STOP REPLICA SQL_THREAD;", "do 1;"]
    statements += ["START REPLICA SQL_THREAD;", "START REPLICA IO_THREAD;"]
    assert (await get_json(http, path))["Details"] == statements
    assert (await get_json(http, path.replace("replica", "slave")))["Details"] == statements
    node.set_instances(
        [fleet()[0], replace(fleet()[1], receiver_state=ThreadState.STOPPED, version="5.7.44")]
    )
    assert (await get_json(http, path))["Details"] == [
        statements[1].replace("REPLICA", "SLAVE"),
        "do 1;",
        "START SLAVE SQL_THREAD;",
    ]
    several = (Channel(name="east"), Channel(name="west"))
    node.set_instances([fleet()[0], replace(fleet()[1], channels=several, channel_name="west")])
    assert (await get_json(http, path))["Details"][0] == "STOP REPLICA IO_THREAD FOR CHANNEL 'west';"
    node.set_instances([fleet()[0], replace(fleet()[1], channel_name="it's")])
    assert "cannot be quoted" in await error_of(http, path)
    assert "is not a replica" in await error_of(http, "restart-replica-statements/orders-1/3306?q=x")


async def test_errant_transactions_are_located_on_the_server(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.errant_in = ("binlog.000002", "binlog.000003")
    assert (await get_json(http, "locate-gtid-errant/orders-2/3306"))["Details"] == list(node.errant_in)
    assert node.calls == [("locate-errant", R1)]
    node.fails_with = RefusedError("no errant-gtid")
    assert await error_of(http, "locate-gtid-errant/orders-2/3306") == "no errant-gtid"
    assert "Cannot read instance" in await error_of(http, "locate-gtid-errant/nobody/1")


async def test_cluster_osc_replicas_lists_the_control_replicas(http: httpx.AsyncClient) -> None:
    for form in ("cluster-osc-replicas", "cluster-osc-slaves"):
        found = await get_json(http, f"{form}/orders")
        assert [server["Key"]["Hostname"] for server in found] == [R1.hostname, R2.hostname]
    assert "by hint" in await error_of(http, "cluster-osc-replicas/nobody")


# history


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


# internal metrics


async def test_internal_metrics_are_served_raw_and_aggregated(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    measured = node.measured
    for seconds in (0.1, 0.2, 0.3):
        measured.check(M, seconds, "", age_seconds=10)
    measured.check(InstanceKey("dead", 3306), 2.0, "refused", age_seconds=10)
    measured.query(0.001, 0.004, "")
    measured.flush(7, 0.25, 0.5)
    raw = await get_json(http, "discovery-metrics-raw/60")
    assert shape_mismatches(raw, "[DiscoveryMetric]") == []
    assert [metric["Err"] for metric in raw] == ["", "", "", "refused"]
    figures = await get_json(http, "discovery-metrics-aggregated/60")
    assert shape_mismatches(figures, "AggregatedDiscoveryMetrics") == []
    assert (figures["CountDistinctInstanceKeys"], figures["SuccessfulDiscoveries"]) == (2, 3)
    assert (figures["MedianTotalSeconds"], figures["FailedMaxInstanceSeconds"]) == (0.2, 2.0)
    queue = await get_json(http, "discovery-queue-metrics-raw/60")
    assert shape_mismatches(queue, "[QueueMetric]") == []
    assert len(queue) == 60
    assert (await get_json(http, "discovery-queue-metrics-aggregated/DEFAULT/60"))["ActiveMaxEntries"] == 3
    assert (await get_json(http, "discovery-queue-metrics-aggregated/DEADINSTANCES/60"))[
        "ActiveMaxEntries"
    ] == 1
    assert "Unknown queue X" in await error_of(http, "discovery-queue-metrics-raw/X/60")
    (query,) = await get_json(http, "backend-query-metrics-raw/60")
    assert (query["WaitLatency"], query["ExecuteLatency"]) == (1_000_000, 4_000_000)
    assert (await get_json(http, "backend-query-metrics-aggregated/60"))["P95LatencySeconds"] == 0.004
    (flush,) = await get_json(http, "write-buffer-metrics-raw/60")
    assert shape_mismatches(flush, "WriteMetric") == []
    assert (await get_json(http, "write-buffer-metrics-aggregated/60"))["CountInstances"] == 7


async def test_aggregated_metrics_are_zero_without_samples(http: httpx.AsyncClient) -> None:
    for path in (
        "discovery-metrics-aggregated",
        "backend-query-metrics-aggregated",
        "write-buffer-metrics-aggregated",
    ):
        figures = await get_json(http, f"{path}/60")
        assert {value for value in figures.values() if isinstance(value, float)} == {0.0}
    assert (await get_json(http, "discovery-queue-metrics-aggregated/0"))["ActiveMinEntries"] == 9e9
    assert "Not a number of seconds" in await error_of(http, "discovery-metrics-raw/x")


# refused routes


@pytest.mark.parametrize("text", [text for text, _ in REFUSED])
async def test_a_refused_route_gives_the_reason(http: httpx.AsyncClient, text: str) -> None:
    for path in next(paths for message, paths in REFUSED if message == text):
        filled_path = "/".join("1" if word.startswith(":") else word for word in path.split("/"))
        assert await error_of(http, filled_path) == text


async def test_missing_permission_is_reported_before_the_refusal(node: MemoryNode) -> None:
    async with client_of(node, peer="10.9.9.9") as stranger:
        assert (await error_of(stranger, f"relocate/{PAIR}")).startswith("Unauthorized")
