"""Tests the raft routes."""

from __future__ import annotations

from dataclasses import replace

import httpx
import pytest

from services.leadership.raft.status import CANDIDATE, FOLLOWER, LEADER, SHUTDOWN, MemberStatus
from tests.support.outside.orchestrator_shapes import shape_mismatches
from tests.unit.api.memory_node import MemoryNode

A, B, C = (f"{name}.example:10008" for name in "abc")
STATUS = MemberStatus(
    bind="0.0.0.0:10008",
    advertise=A,
    state=LEADER,
    leader=A,
    leader_uri="http://a.example:3000",
    peers=(A, B, C),
    reached=(A, B),
    term=7,
)


@pytest.fixture
def member(node: MemoryNode) -> MemoryNode:
    node.raft = STATUS
    return node


@pytest.mark.parametrize(
    ("path", "reply"),
    [
        ("raft-state", "Leader"),
        ("raft-leader", A),
        ("raft-peers", [A, B, C]),
        ("raft-health", "healthy"),
        (
            "raft-status",
            {
                "RaftBind": "0.0.0.0:10008",
                "RaftAdvertise": A,
                "State": "Leader",
                "Healthy": True,
                "IsPartOfQuorum": True,
                "Leader": A,
                "LeaderURI": "http://a.example:3000",
                "Peers": [A, B, C],
            },
        ),
    ],
)
async def test_raft_read_routes_return_the_member_status(
    member: MemoryNode, http: httpx.AsyncClient, path: str, reply: object
) -> None:
    response = await http.get(f"/api/{path}")
    assert (response.status_code, response.json()) == (200, reply)
    assert path != "raft-status" or shape_mismatches(response.json(), "RaftStatus") == []


@pytest.mark.parametrize(
    ("state", "leader", "is_healthy", "in_quorum"),
    [(FOLLOWER, B, True, True), (CANDIDATE, "", False, False), (SHUTDOWN, "", False, False)],
)
async def test_a_member_is_healthy_only_as_part_of_a_quorum(
    member: MemoryNode, http: httpx.AsyncClient, state: str, leader: str, is_healthy: bool, in_quorum: bool
) -> None:
    member.is_leader = False
    member.raft = replace(STATUS, state=state, leader=leader, notes=("raft has no leader",))
    response = await http.get("/api/raft-health")
    assert response.status_code == (200 if is_healthy else 500)
    if not is_healthy:
        assert response.json()["Message"] == "unhealthy: raft has no leader"
    assert (await http.get("/api/raft-status")).json()["IsPartOfQuorum"] is in_quorum
    assert (await http.get("/api/raft-state")).json() == state


async def test_health_includes_the_raft_fields(member: MemoryNode, http: httpx.AsyncClient) -> None:
    details = (await http.get("/api/health")).json()["Details"]
    shown = {name: value for name, value in details.items() if "Raft" in name}
    assert shown == {
        "RaftLeader": A,
        "IsRaftLeader": True,
        "RaftLeaderURI": "http://a.example:3000",
        "RaftAdvertise": A,
        "RaftHealthyMembers": [A, B],
    }
    member.is_leader = False
    assert (await http.get("/api/health")).json()["Details"]["RaftHealthyMembers"] is None


@pytest.mark.parametrize("name", [B, "b.example"])
async def test_yield_accepts_a_member_with_or_without_its_port(
    member: MemoryNode, http: httpx.AsyncClient, name: str
) -> None:
    """Members are named by their advertised address."""
    assert (await http.get(f"/api/raft-yield/{name}")).json()["Code"] == "OK"
    assert member.calls == [("raft-yield", B)]


async def test_yield_hint_selects_the_member_by_part_of_its_name(
    member: MemoryNode, http: httpx.AsyncClient
) -> None:
    response = (await http.get("/api/raft-yield-hint/c.ex")).json()
    assert (response["Code"], response["Details"]) == ("OK", "c.ex")
    assert member.calls == [("raft-yield", C)]
    assert (await http.get("/api/raft-yield-hint/a.ex")).json()["Code"] == "OK"
    assert member.calls == [("raft-yield", C)], "the hint matches the leader itself"


@pytest.mark.parametrize("path", ["raft-yield/d.example", "raft-yield-hint/d.ex"])
async def test_yielding_to_an_unknown_member_is_an_error(
    member: MemoryNode, http: httpx.AsyncClient, path: str
) -> None:
    response = await http.get(f"/api/{path}")
    assert response.status_code == 500
    assert "d.ex" in response.json()["Message"]
    assert B in response.json()["Message"]
    assert member.calls == []


@pytest.mark.parametrize("path", ["raft-yield/b.example", "raft-yield-hint/b"])
async def test_yield_is_refused_without_a_leader(
    member: MemoryNode, http: httpx.AsyncClient, path: str
) -> None:
    member.is_leader, member.raft = False, replace(STATUS, state=FOLLOWER, leader="")
    response = await http.get(f"/api/{path}")
    assert response.status_code == 500
    assert response.json()["Message"] == "Unauthorized: there is no leader, nothing was done; try again"
    assert member.calls == []


async def test_snapshot_and_reelect_are_passed_to_the_node(
    member: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert (await http.get("/api/raft-snapshot")).json() == "snapshot created"
    assert (await http.get("/api/reelect")).json()["Code"] == "OK"
    assert member.calls == [("raft-snapshot",), ("reelect",)]


async def test_members_are_added_and_removed(member: MemoryNode, http: httpx.AsyncClient) -> None:
    assert (await http.get("/api/raft-add-peer/d")).json() == "d:10008"
    assert (await http.get("/api/raft-remove-peer/d")).json() == "d:10008"
    assert member.calls == [("raft-change-member", "d", True), ("raft-change-member", "d", False)]


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("raft-follower-health-report/t/b/a", "Health reports are not used"),
    ],
)
async def test_follower_health_reports_are_refused_as_unused(
    member: MemoryNode, http: httpx.AsyncClient, path: str, message: str
) -> None:
    response = await http.get(f"/api/{path}")
    assert (response.status_code, response.json()["Code"]) == (500, "ERROR")
    assert message in response.json()["Message"]
