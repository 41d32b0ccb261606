"""Tests the routes about failures and recoveries, with a real store."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import pytest

from api.wire.analyses import analysis_to_wire
from services.host.times import add_seconds, utc_now
from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import InstanceKey
from services.model.records.recoveries import FailureDetection, Recovery
from services.store.errors import ClusterBlockedError
from services.store.recoveries import RecoveryOutcome
from tests.support.outside.orchestrator_shapes import field_names
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import ALONE, R1, R2, TOKEN, M, MemoryNode, fleet, settings
from tests.unit.api.stored_recoveries import END, START, entry, store_recovery

UID = f"1790000000000000000:{TOKEN}"


async def get_list(http: httpx.AsyncClient, path: str) -> list[dict[str, Any]]:
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 200, reply.text
    body = reply.json()
    assert isinstance(body, list)
    return body


async def error_of(http: httpx.AsyncClient, path: str) -> dict[str, Any]:
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 500, reply.text
    body: dict[str, Any] = reply.json()
    assert body["Code"] == "ERROR"
    return body


# analysis


@pytest.fixture
def dead(node: MemoryNode) -> MemoryNode:
    """Return the node after the master of its fleet has died."""
    lost = {
        "receiver_state": ThreadState.OTHER,
        "last_io_error": "error connecting to master",
        "last_io_errno": 2003,
    }
    first, *replicas, alone = fleet()
    gone = replace(first, last_check_outcome=CheckOutcome.REFUSED)
    node.set_instances([gone, *(replace(server, **lost) for server in replicas), alone])  # type: ignore[arg-type]
    return node


@pytest.mark.parametrize(
    "path", ["", "/orders", f"/{M}", "/instance/orders-1/3306", "/instance/orders-1.example.com/3306"]
)
async def test_the_analysis_can_be_requested_for_all_a_cluster_or_a_server(
    dead: MemoryNode, http: httpx.AsyncClient, path: str
) -> None:
    reply = (await http.get(f"/api/replication-analysis{path}")).json()
    assert reply["Code"] == "OK"
    expected = [
        found for found in dead.analysis if "instance" not in path or found.analyzed_instance_key == M
    ]
    assert reply["Details"] == [analysis_to_wire(found) for found in expected]
    assert reply["Details"][0]["Analysis"] == "DeadMaster"


@pytest.mark.parametrize("path", ["/users.example.com:3306", "/nowhere", "/instance/users/3306"])
async def test_the_analysis_of_a_healthy_or_unknown_target_is_empty(
    dead: MemoryNode, http: httpx.AsyncClient, path: str
) -> None:
    assert (await http.get(f"/api/replication-analysis{path}")).json()["Details"] == []


# recovering


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("recover/orders-1/3306", (None, False)),
        ("recover/orders-1/3306?skipProcesses=true", (None, True)),
        ("recover/orders-1/3306?candidate_host=x&candidate_port=1", (None, False)),
        ("recover/orders-1/3306/orders-2/3306", (R1, False)),
        ("recover/orders-1/3306/orders-2/3306?skipProcesses=true", (R1, True)),
        ("recover-lite/orders-1/3306", (None, True)),
        ("recover-lite/orders-1/3306/orders-3/3307", (R2, True)),
    ],
)
async def test_recover_routes_pass_the_candidate_and_whether_to_skip_hooks(
    node: MemoryNode, http: httpx.AsyncClient, path: str, expected: tuple[InstanceKey | None, bool]
) -> None:
    node.promotes = R1
    reply = (await http.get(f"/api/{path}")).json()
    promoted = expected[0] or R1
    assert (reply["Code"], reply["Details"]) == ("OK", {"Hostname": promoted.hostname, "Port": promoted.port})
    assert node.calls == [("recover", M, *expected, "node-1")]


async def test_a_refused_recovery_names_the_failed_server(http: httpx.AsyncClient) -> None:
    error = await error_of(http, "recover/orders-1/3306")
    assert error["Message"] == "Recovery not attempted"
    assert error["Details"] == {"Hostname": M.hostname, "Port": M.port}


async def test_a_repeated_request_gets_the_result_of_the_first(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    """orchestrator-client retries, and its second request must not fail because the first succeeded."""
    now = utc_now()
    await store_recovery(node, UID, start=add_seconds(now, -5), end=add_seconds(now, -3))
    reply = (await http.get("/api/recover/orders-1/3306")).json()
    assert (reply["Code"], reply["Details"]["Hostname"]) == ("OK", R1.hostname)
    again = (await http.get("/api/recover/orders-1/3306/orders-2/3306")).json()
    assert (again["Code"], again["Details"]["Hostname"]) == ("OK", R1.hostname)
    # the stored result does not apply to a different candidate or a different failed server
    await error_of(http, "recover/orders-1/3306/orders-3/3307")
    await error_of(http, "recover/orders-2/3306")


async def test_the_result_of_an_old_or_failed_recovery_is_not_reused(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    await store_recovery(node, "1:old")
    await error_of(http, "recover/orders-1/3306")
    now = utc_now()
    await store_recovery(node, "2:failed", start=now, end=now, outcome=RecoveryOutcome(is_successful=False))
    await error_of(http, "recover/orders-1/3306")


# the audit


async def test_audit_recovery_returns_orchestrators_fields(node: MemoryNode, http: httpx.AsyncClient) -> None:
    stored = await store_recovery(node, UID)
    [found] = await get_list(http, "audit-recovery")
    assert list(found) == field_names("Recovery")
    analysis = found.pop("AnalysisEntry")
    assert found == {
        "Id": stored.id,
        "UID": UID,
        "SuccessorKey": {"Hostname": R1.hostname, "Port": 3306},
        "SuccessorAlias": "",
        "SuccessorBinlogCoordinates": None,
        "IsActive": False,
        "IsSuccessful": True,
        "LostReplicas": [],
        "ParticipatingInstanceKeys": [
            {"Hostname": R1.hostname, "Port": 3306},
            {"Hostname": R2.hostname, "Port": 3307},
        ],
        "AllErrors": [""],
        "RecoveryStartTimestamp": START,
        "RecoveryEndTimestamp": "2026-11-22 20:46:26",
        "ProcessingNodeHostname": "node-1",
        "ProcessingNodeToken": TOKEN,
        "Acknowledged": False,
        "AcknowledgedAt": "",
        "AcknowledgedBy": "",
        "AcknowledgedComment": "",
        "LastDetectionId": 0,
        "RelatedRecoveryId": 0,
        "Type": "",
        "RecoveryType": "NotMasterRecovery",
        "PostProcessingPending": False,
    }
    assert analysis["AnalyzedInstanceKey"] == {"Hostname": M.hostname, "Port": 3306}
    assert analysis["Analysis"] == "DeadMaster"
    assert (analysis["ClusterDetails"]["ClusterName"], analysis["ClusterDetails"]["ClusterAlias"]) == (
        str(M),
        "orders",
    )
    assert analysis["CountReplicas"] == 2
    assert [key["Hostname"] for key in analysis["Replicas"]] == [R1.hostname, R2.hostname]
    assert analysis["SlaveHosts"] == analysis["Replicas"]


async def test_analysis_fields_that_are_not_stored_are_empty_in_the_audit(
    dead: MemoryNode, http: httpx.AsyncClient
) -> None:
    await store_recovery(dead, UID)
    [found] = await get_list(http, "audit-recovery")
    live = analysis_to_wire(dead.analysis[0])
    kept = {"AnalyzedInstanceKey", "Analysis", "ClusterDetails", "CountReplicas", "Replicas", "SlaveHosts"}
    assert list(found["AnalysisEntry"]) == list(live)
    for name, value in found["AnalysisEntry"].items():
        if name not in kept:
            empty = value in (0, False, "", None) or value == [] or not any(value.values())
            assert empty, f"{name} is {value!r}"
            assert value is None or isinstance(value, type(live[name])) or live[name] is None, name


async def test_a_running_recovery_has_no_end(node: MemoryNode, http: httpx.AsyncClient) -> None:
    await store_recovery(node, UID, end="")
    [found] = await get_list(http, "audit-recovery")
    assert (found["RecoveryEndTimestamp"], found["IsActive"]) == ("", True)
    assert found["SuccessorKey"] == {"Hostname": "", "Port": 0}


async def test_a_failed_recovery_lists_its_errors_and_lost_replicas(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    failed = RecoveryOutcome(
        is_successful=False, all_errors=("no candidate", "too late"), lost_replicas=(R2,)
    )
    await store_recovery(node, UID, outcome=failed)
    [found] = await get_list(http, "audit-recovery")
    assert found["AllErrors"] == ["no candidate", "too late"]
    assert found["LostReplicas"] == [{"Hostname": R2.hostname, "Port": 3307}]


async def test_audit_recovery_is_paged_and_filtered_by_id_cluster_or_alias(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    ids = [(await store_recovery(node, f"{number}:{TOKEN}")).id for number in range(23)]
    other = entry(ALONE, cluster_alias="users", cluster_id="c-users")
    last = await store_recovery(node, f"99:{TOKEN}", analysis=other)
    newest_first = [last.id, *reversed(ids)]

    async def found(path: str) -> list[int]:
        return [recovery["Id"] for recovery in await get_list(http, path)]

    assert await found("audit-recovery") == newest_first[:20]
    assert await found("audit-recovery/0") == newest_first[:20]
    assert await found("audit-recovery/1") == newest_first[20:]
    assert await found("audit-recovery/2") == []
    assert await found("audit-recovery/x") == newest_first[:20]  # as in orchestrator
    assert await found(f"audit-recovery/id/{ids[3]}") == [ids[3]]
    assert await found(f"audit-recovery/uid/3:{TOKEN}") == [ids[3]]
    assert await found("audit-recovery/uid/none") == []
    assert await found(f"audit-recovery/cluster/{ALONE}") == [last.id]
    assert await found(f"audit-recovery/cluster/{M}/1") == newest_first[21:]
    assert await found("audit-recovery/alias/users") == [last.id]
    assert await found("audit-recovery/alias/orders/1") == newest_first[21:]
    # a manual recovery acknowledges the server's earlier recoveries
    assert await found("audit-recovery?unacknowledged=true") == [last.id, ids[-1]]
    assert await found("audit-recovery/alias/orders?unacknowledged=true") == [ids[-1]]
    assert (await error_of(http, "audit-recovery/id/x"))["Message"] == "Not an id: x"


async def test_recovery_steps_are_listed_oldest_first(node: MemoryNode, http: httpx.AsyncClient) -> None:
    await store_recovery(node, UID, end="")
    await node.store.journal.add_step(UID, "ranking", at=START)
    await node.store.journal.add_step(UID, "promoting", at=END)
    first, second = await get_list(http, f"audit-recovery-steps/{UID}")
    assert first == {"Id": first["Id"], "RecoveryUID": UID, "AuditAt": START, "Message": "ranking"}
    assert second["Message"] == "promoting"
    assert await get_list(http, "audit-recovery-steps/none") == []


async def test_timestamps_have_the_mysql_format_with_a_mysql_backend(tmp_path: Path) -> None:
    backend = {"BackendDB": "mysql", "MySQLOrchestratorHost": "db", "MySQLOrchestratorDatabase": "orc"}
    account = {"MySQLOrchestratorUser": "orc"}
    async with memory_node(tmp_path, **backend, **account) as node, client_of(node) as http:
        await store_recovery(node, UID)
        shown = START.replace("T", " ").replace("Z", "")
        [found] = await get_list(http, "audit-recovery")
        assert found["RecoveryStartTimestamp"] == shown
        for path in ("all-instances", "search?s=orders", "cluster/orders"):  # cached and uncached replies
            seen = {server["LastSeenTimestamp"] for server in await get_list(http, path)}
            assert seen == {"2026-11-22 20:46:24"}, path
        own = (await http.get("/api/health")).json()["Details"]["ActiveNode"]
        assert own["LastReported"] == "0001-01-01T00:00:00Z"  # not read from the backend


async def test_failure_detections_are_listed_and_filtered_by_id_or_alias(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    detection = FailureDetection(
        analysis_entry=entry(),
        is_actionable=True,
        recovery_start_timestamp=START,
        processing_node_hostname="node-1",
        processing_node_token=TOKEN,
    )
    stored = (await node.store.detections.add(detection, active_seconds=1)).detection
    for path in ("", "/0", f"/id/{stored.id}", "/alias/orders", "/alias/orders/0"):
        [found] = await get_list(http, f"audit-failure-detection{path}")
        assert found["Id"] == stored.id
    assert list(found) == field_names("Detection")
    assert (found["UID"], found["SuccessorKey"], found["AllErrors"]) == ("", None, None)
    assert (found["RecoveryType"], found["RelatedRecoveryId"]) == ("", 0)
    assert found["RecoveryStartTimestamp"] == found["AnalysisEntry"]["StartActivePeriod"] == START
    assert found["AnalysisEntry"]["Analysis"] == "DeadMaster"
    for path in ("/1", "/id/999", "/alias/users"):
        assert await get_list(http, f"audit-failure-detection{path}") == []
    await error_of(http, "audit-failure-detection/id/x")


async def test_active_and_recent_recoveries_are_listed_separately(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    now = utc_now()
    await store_recovery(node, "1:old")
    await store_recovery(node, "2:recent", start=START, end=add_seconds(now, -240))
    await store_recovery(node, "3:running", start=now, end="")

    async def found(path: str) -> list[str]:
        return [recovery["UID"] for recovery in await get_list(http, path)]

    assert await found(f"active-cluster-recovery/{M}") == ["3:running"]
    assert await found("active-cluster-recovery/other") == []
    assert await found(f"recently-active-cluster-recovery/{M}") == ["2:recent"]
    assert await found("recently-active-cluster-recovery/other") == []
    assert await found("recently-active-instance-recovery/orders-2/3306") == ["2:recent"]
    assert await found("recently-active-instance-recovery/orders-1/3306") == []


async def test_a_blocked_recovery_is_listed_with_the_recovery_that_blocks_it(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    now = utc_now()
    blocking = await store_recovery(node, "1:a", start=now, end=now)
    second = Recovery(
        uid="2:b", analysis_entry=entry(), recovery_start_timestamp=now, term=0, type="MasterRecovery"
    )
    with pytest.raises(ClusterBlockedError):
        await node.store.recoveries.begin(second)
    for path in ("blocked-recoveries", f"blocked-recoveries/cluster/{M}"):
        assert await get_list(http, path) == [
            {
                "FailedInstanceKey": {"Hostname": M.hostname, "Port": 3306},
                "ClusterName": str(M),
                "Analysis": "DeadMaster",
                "LastBlockedTimestamp": now,
                "BlockingRecoveryId": blocking.id,
            }
        ]
    assert await get_list(http, "blocked-recoveries/cluster/other") == []


# acknowledging


async def acknowledged(http: httpx.AsyncClient) -> dict[str, bool]:
    return {found["UID"]: found["Acknowledged"] for found in await get_list(http, "audit-recovery")}


@pytest.fixture
async def three_recoveries(node: MemoryNode) -> AsyncIterator[list[Recovery]]:
    """Store three recoveries: under the cluster's current name, its former name, and of another cluster."""
    yield [
        await store_recovery(node, "1:now", analysis=entry(cluster_alias="")),
        await store_recovery(
            node, "2:earlier", analysis=entry(InstanceKey("before", 3306), cluster_alias="")
        ),
        await store_recovery(node, "3:other", analysis=entry(ALONE, cluster_alias="", cluster_id="c-users")),
    ]


@pytest.mark.parametrize(
    ("path", "details", "meant"),
    [
        ("cluster/orders", str(M), {"1:now", "2:earlier"}),
        (f"cluster/{M}", str(M), {"1:now", "2:earlier"}),
        ("cluster/orders-2:3306", str(M), {"1:now", "2:earlier"}),
        ("cluster/alias/orders", str(M), {"1:now", "2:earlier"}),
        ("instance/orders-1/3306", {"Hostname": M.hostname, "Port": 3306}, {"1:now"}),
        ("1", "1", {"1:now"}),
        ("uid/3:other", "3:other", {"3:other"}),
        ("4711", "4711", set()),  # an unknown ID still returns OK
        ("uid/none", "none", set()),
    ],
)
async def test_recoveries_are_acknowledged_by_cluster_server_id_or_uid(
    three_recoveries: list[Recovery], http: httpx.AsyncClient, path: str, details: object, meant: set[str]
) -> None:
    assert three_recoveries[0].id == 1
    reply = (await http.get(f"/api/ack-recovery/{path}", params={"comment": "was the disk"})).json()
    assert (reply["Code"], reply["Details"]) == ("OK", details)
    assert {uid for uid, is_done in (await acknowledged(http)).items() if is_done} == meant


async def test_ack_all_recoveries_acknowledges_each_with_owner_and_comment(
    three_recoveries: list[Recovery], http: httpx.AsyncClient
) -> None:
    reply = (await http.get("/api/ack-all-recoveries?comment=all%20seen%0A")).json()
    assert (reply["Code"], reply["Details"]) == ("OK", "all seen")
    assert set((await acknowledged(http)).values()) == {True}
    [newest, *_] = await get_list(http, "audit-recovery")
    assert (newest["AcknowledgedBy"], newest["AcknowledgedComment"]) == ("node-1", "all seen")
    assert newest["AcknowledgedAt"]


@pytest.mark.parametrize(
    "path",
    [
        "ack-all-recoveries",
        "ack-recovery/1",
        "ack-recovery/uid/1:now",
        "ack-recovery/cluster/orders",
        "ack-recovery/instance/a/1",
    ],
)
@pytest.mark.parametrize("query", ["", "?comment=", "?comment=%20%0A"])
async def test_an_acknowledgement_needs_a_comment(
    three_recoveries: list[Recovery], http: httpx.AsyncClient, path: str, query: str
) -> None:
    assert (await error_of(http, path + query))["Message"] == "No acknowledge comment given"
    assert not any((await acknowledged(http)).values())


async def test_acknowledging_an_invalid_id_or_unknown_cluster_is_an_error(http: httpx.AsyncClient) -> None:
    assert (await error_of(http, "ack-recovery/x?comment=c"))["Message"] == "Not a recovery id: x"
    await error_of(http, "ack-recovery/cluster/nowhere?comment=c")
    too_long = "9" * 40
    error = await error_of(http, f"ack-recovery/{too_long}?comment=c")
    assert error["Message"] == f"Not a recovery id: {too_long}"


# switches


async def test_global_recoveries_are_disabled_and_enabled_with_audit_entries(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    async def details(path: str) -> object:
        reply = (await http.get(f"/api/{path}-global-recoveries")).json()
        return reply["Code"], reply["Details"]

    assert await details("check") == ("OK", "enabled")
    assert await details("disable") == ("OK", "disabled")
    assert await details("check") == ("OK", "disabled")
    assert await details("enable") == ("OK", "enabled")
    audited = [(entry.type, entry.message) for entry in await node.store.audit.page()]
    assert audited == [
        ("enable-recoveries", "automatic recoveries of all clusters are switched on, by 127.0.0.1"),
        ("request", "GET /api/enable-global-recoveries, by 127.0.0.1"),
        ("disable-recoveries", "automatic recoveries of all clusters are switched off by node-1"),
        ("request", "GET /api/disable-global-recoveries, by 127.0.0.1"),
    ]


async def test_recoveries_of_one_cluster_are_switched_off_for_a_time(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    query = "owner=ann&reason=new%20disks&duration=2h"
    reply = (await http.get(f"/api/disable-recoveries/orders?{query}")).json()
    assert (reply["Code"], reply["Details"]) == ("OK", str(M))
    (off,) = await node.store.registrations.recoveries_off(utc_now())
    assert (off.cluster_id, off.owner, off.reason) == ("c-orders", "ann", "new disks")
    assert off.ends_at == add_seconds(off.begins_at, 7200)
    found = (await http.get("/api/v2/clusters/orders/rehearsal")).json()["HeldBackBy"]
    (hindrance,) = [blocker for blocker in found if blocker["Kind"] == "disabled"]
    assert hindrance["Message"].startswith("recoveries of cluster orders are disabled by ann (new disks)")
    assert 7100 < hindrance["SecondsLeft"] <= 7200
    others = (await http.get("/api/v2/clusters/users/rehearsal")).json()["HeldBackBy"]
    assert "disabled" not in [blocker["Kind"] for blocker in others]
    assert (await http.get("/api/enable-recoveries/orders")).json()["Message"].startswith("Enabled")
    assert "already" in (await http.get("/api/enable-recoveries/orders")).json()["Message"]
    refused = (await error_of(http, "disable-recoveries/orders?duration=soon"))["Message"]
    assert "Invalid duration" in refused


async def test_automated_recovery_filters_returns_the_configured_filters(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.settings = settings(
        RecoverMasterClusterFilters=["orders", "*"], RecoveryIgnoreHostnameFilters=["^x"]
    )
    reply = (await http.get("/api/automated-recovery-filters")).json()
    assert reply["Details"] == {
        "RecoverMasterClusterFilters": ["orders", "*"],
        "RecoverIntermediateMasterClusterFilters": [],
        "RecoveryIgnoreHostnameFilters": ["^x"],
    }


async def test_end_deposal_is_passed_to_the_node(node: MemoryNode, http: httpx.AsyncClient) -> None:
    reply = await http.get("/api/end-deposal/orders-2/3306")
    assert reply.json()["Code"] == "OK"
    assert [call[:2] for call in node.calls] == [("end-deposal", R1)]
