"""Tests the routes for operations on healthy servers: the request sent to the leader, and its plan."""

from __future__ import annotations

import httpx
import pytest

from services.host.times import add_seconds, seconds_until, utc_now
from services.model.keys import NO_KEY
from services.model.records.recoveries import AnalysisEntry, Recovery
from services.operations.progress import request_entry
from services.planning.operations.request import OperationRequest
from tests.unit.api.memory_node import R1, R2, M, MemoryNode, master, replica

TAKEOVER = "graceful-master-takeover"


@pytest.fixture(autouse=True)
def healthy_cluster(node: MemoryNode) -> None:
    node.set_instances(
        [master(M, replicas=(R1, R2), suggested_cluster_alias="orders"), replica(R1, M), replica(R2, M)]
    )


@pytest.mark.parametrize(
    ("path", "name", "other"),
    [
        (f"stop-slave/{R1.hostname}/{R1.port}", "stop-replica", NO_KEY),
        (f"set-writeable/{M.hostname}/{M.port}", "set-writeable", NO_KEY),
        (f"relocate/{R1.hostname}/{R1.port}/{R2.hostname}/{R2.port}", "relocate", R2),
        (f"enslave-siblings/{R1.hostname}/{R1.port}", "take-siblings", NO_KEY),
    ],
)
async def test_an_operation_route_requests_the_operation_and_returns_the_server(
    node: MemoryNode, http: httpx.AsyncClient, path: str, name: str, other: object
) -> None:
    reply = await http.get(f"/api/{path}")
    assert reply.json()["Code"] == "OK", reply.text
    ((_, (request, dry_run)),) = [(call[0], call[1:]) for call in node.calls if call[0] == "operate"]
    assert (request.name, request.other, dry_run) == (name, other, False)
    assert reply.json()["Details"]["Key"]["Hostname"] == request.key.hostname


@pytest.mark.parametrize("hint", ["orders", f"{M.hostname}/{M.port}"])
async def test_a_takeover_dry_run_returns_the_plan(
    node: MemoryNode, http: httpx.AsyncClient, hint: str
) -> None:
    path = f"graceful-master-takeover/{hint}/{R2.hostname}/{R2.port}"
    plan = (await http.get(f"/api/{path}?dry-run=true")).json()["Details"]
    assert plan["SuccessorKey"]["Hostname"] == R2.hostname
    assert [step["Kind"] for step in plan["Steps"]][:4] == [
        "check-takeover",
        "move",
        "follow",
        "check-takeover",
    ]
    request = OperationRequest(name=TAKEOVER, key=M, other=R2, by="node-1")
    assert ("operate", request, True) in node.calls


async def test_a_regrouping_names_the_new_source(http: httpx.AsyncClient) -> None:
    reply = (await http.get(f"/api/regroup-slaves/{M.hostname}/{M.port}")).json()
    assert reply["Message"] == f"promoted replica: {R1}, lost: 0, trivial: 1, pseudo-gtid: 0"
    assert reply["Details"]["Port"] == R1.port


async def test_make_master_recovers_with_the_replica_as_candidate(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.promotes = R2
    reply = (await http.get(f"/api/make-master/{R2.hostname}/{R2.port}")).json()
    assert reply["Details"]["Key"]["Port"] == R2.port
    ((_, failed, candidate, *_),) = [call for call in node.calls if call[0] == "recover"]
    assert (failed, candidate) == (M, R2)
    refused = (await http.get(f"/api/make-master/{M.hostname}/{M.port}")).json()
    assert refused["Message"] == f"instance is not a replica: {M}"


async def test_master_equivalent_is_empty_without_stopped_replicas(http: httpx.AsyncClient) -> None:
    reply = (await http.get(f"/api/master-equivalent/{M.hostname}/{M.port}/binlog.000001/4711")).json()
    assert (reply["Code"], reply["Details"]) == ("OK", [])


async def test_an_impossible_operation_is_refused_with_the_reason(http: httpx.AsyncClient) -> None:
    reply = await http.get(f"/api/stop-replica/{M.hostname}/{M.port}")
    assert (reply.status_code, reply.json()["Code"]) == (500, "ERROR")
    assert reply.json()["Message"] == f"{M}: it is not a replica"


# running operations


async def begin_takeover(node: MemoryNode) -> Recovery:
    """Store a takeover that began a minute ago, and return its record."""
    plan = (await node.operate(OperationRequest(name=TAKEOVER, key=M, other=R2), dry_run=True)).plan
    recovery = await node.store.operations.begin(
        Recovery(
            uid="1:a",
            analysis_entry=AnalysisEntry(
                analyzed_instance_key=M, analysis="DeadMaster", cluster_name="orders", cluster_id="c-orders"
            ),
            recovery_start_timestamp=add_seconds(utc_now(), -60),
            term=0,
            type=TAKEOVER,
            recovery_type="MasterRecoveryGTID",
        )
    )
    await node.store.journal.write(request_entry(recovery, plan, "somebody"))
    return recovery


async def test_a_running_operation_is_listed_with_its_steps(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert (await http.get("/api/operations")).json() == []
    recovery = await begin_takeover(node)
    (shown,) = (await http.get("/api/operations")).json()
    assert (shown["State"], shown["RequestedBy"], shown["Name"]) == ("running", "somebody", TAKEOVER)
    assert {step["State"] for step in shown["Steps"]} == {"waiting"}
    by_uid = (await http.get(f"/api/operations/{recovery.uid}")).json()
    age = -seconds_until(recovery.recovery_start_timestamp)
    assert 60 <= shown.pop("AgeSeconds") <= by_uid.pop("AgeSeconds") <= age
    assert by_uid == shown
    refused = (await http.get("/api/operations/2:b")).json()
    assert refused["Message"] == "No operation has the uid 2:b"


async def test_an_operation_is_cancelled_in_the_name_of_the_caller(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    reply = (await http.get("/api/cancel-operation/1:a")).json()
    assert (reply["Code"], reply["Details"]) == ("OK", "1:a")
    assert ("cancel-operation", "1:a", "node-1") in node.calls
