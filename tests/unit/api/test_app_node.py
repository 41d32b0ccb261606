"""Tests the routes about the node itself."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

from services.config import ConfigurationError
from services.model.request_errors import RefusedError, UnavailableError
from services.model.topology.tree import Topology
from tests.support.outside.orchestrator_shapes import field_names
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import TOKEN, MemoryNode


@pytest.mark.parametrize("path", ["health", "status"])
async def test_health_has_orchestrators_fields_and_the_warnings(
    node: MemoryNode, http: httpx.AsyncClient, path: str
) -> None:
    node.configuration_warnings = ("unknown key Foo",)
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 200
    own = {
        "Hostname": "node-1",
        "Token": TOKEN,
        "AppVersion": "0.1.0",
        "FirstSeenActive": "",
        "LastSeenActive": "",
        "ExtraInfo": "",
        "Command": "",
        "DBBackend": "x.sqlite3",
        "LastReported": "0001-01-01T00:00:00Z",
    }
    assert reply.json()["Details"] == {
        "Healthy": True,
        "Hostname": "node-1",
        "Token": TOKEN,
        "IsActiveNode": True,
        "ActiveNode": own,
        "Error": None,
        "AvailableNodes": [own],
        "RaftLeader": "",
        "RaftLeaderURI": "",
        "RaftAdvertise": "",
        "IsRaftLeader": False,
        "RaftHealthyMembers": None,
        "Warnings": ["unknown key Foo"],
    }
    assert list(reply.json()["Details"]) == field_names("HealthStatus")


@pytest.mark.parametrize("path", ["health", "status"])
async def test_an_unhealthy_node_replies_with_an_error_each_time(
    node: MemoryNode, http: httpx.AsyncClient, path: str
) -> None:
    """A reply with ``Healthy`` false never has status 200."""
    node.error = "the backend is unreachable"
    for _ in range(2):
        reply = await http.get(f"/api/{path}")
        assert reply.status_code == 500
        assert reply.json()["Code"] == "ERROR"
        assert "the backend is unreachable" in reply.json()["Message"]
        assert reply.json()["Details"]["Healthy"] is False
        assert reply.json()["Details"]["Error"] == {"Message": "the backend is unreachable"}
        assert reply.json()["Details"]["Warnings"] == ["the disk is nearly full"]
    assert (await http.get("/api/clusters")).status_code == 200


@pytest.mark.parametrize("path", ["lb-check", "_ping"])
async def test_lb_check_is_always_ok(node: MemoryNode, http: httpx.AsyncClient, path: str) -> None:
    node.error, node.is_leader = "broken", False
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.text) == (200, '"OK"')


async def test_a_node_without_a_topology_still_passes_its_health_checks(tmp_path: Path) -> None:
    class NodeWithoutTopology(MemoryNode):
        @property  # type: ignore[override]
        def topology(self) -> Topology:
            raise UnavailableError("this node has no view of the topology yet")

        @topology.setter
        def topology(self, _: Topology) -> None:
            pass

    async with memory_node(tmp_path) as node, client_of(NodeWithoutTopology(node.store)) as http:
        for path in ("lb-check", "leader-check", "health"):
            assert (await http.get(f"/api/{path}")).status_code == 200, path
        reply = await http.get("/api/clusters")
        assert (reply.status_code, reply.json()["Message"]) == (
            500,
            "this node has no view of the topology yet",
        )


@pytest.mark.parametrize("path", ["leader-check", "leader-check/503", "routed-leader-check"])
async def test_leader_check_is_ok_on_the_leader(http: httpx.AsyncClient, path: str) -> None:
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.text) == (200, '"OK"')


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("leader-check", 404),
        ("routed-leader-check", 404),
        ("leader-check/503", 503),
        ("leader-check/200", 200),
        ("leader-check/x", 404),
        ("leader-check/-5", 404),
        ("leader-check/99999", 404),  # not an HTTP status
        ("leader-check/5030", 404),
        ("leader-check/7", 404),
        ("leader-check/0503", 404),
        (f"leader-check/503{'0' * 6000}", 404),
    ],
)
async def test_leader_check_on_a_follower_returns_the_requested_status_or_404(
    node: MemoryNode, http: httpx.AsyncClient, path: str, status: int
) -> None:
    node.is_leader = False
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.text) == (status, '"Not leader"')
    assert reply.headers["content-type"] == "application/json; charset=UTF-8"


@pytest.mark.parametrize("status", [204, 205, 304])
async def test_leader_check_sends_no_body_if_the_status_forbids_a_body(
    node: MemoryNode, http: httpx.AsyncClient, status: int
) -> None:
    node.is_leader = False
    reply = await http.get(f"/api/leader-check/{status}")
    assert (reply.status_code, reply.content) == (status, b"")


async def test_leadership_is_checked_at_each_request(node: MemoryNode, http: httpx.AsyncClient) -> None:
    assert (await http.get("/api/leader-check")).status_code == 200
    node.is_leader = False
    assert (await http.get("/api/leader-check")).status_code == 404


async def test_reload_configuration_reports_needed_restarts_and_errors(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    for query, path in (("", ""), ("?config=/etc/extra.json", "/etc/extra.json")):
        reply = (await http.get(f"/api/reload-configuration{query}")).json()
        assert (reply["Code"], reply["Details"]) == ("OK", path)
        assert ("restart required for: ListenAddress" in reply["Message"]) is bool(path)
    assert node.calls == [("reload-configuration", ""), ("reload-configuration", "/etc/extra.json")]
    node.fails_with = RefusedError(str(ConfigurationError(["InstancePollSeconds: -1 is not positive"])))
    assert "InstancePollSeconds" in (await http.get("/api/reload-configuration")).json()["Message"]


async def test_headers_are_echoed_with_canonical_names(http: httpx.AsyncClient) -> None:
    sent = {"x-some-thing": "a", "X-B1C": "b", "x_under": "c"}
    found = (await http.get("/api/headers", headers=sent)).json()
    assert found["X-Some-Thing"] == ["a"]
    assert (found["X-B1c"], found["X_under"]) == (["b"], ["c"])  # as Go writes them
    assert found["User-Agent"] == ["curl/8"]


@pytest.mark.parametrize(
    "path",
    [
        "raft-state", "raft-leader", "raft-peers", "raft-health", "raft-status", "raft-add-peer/a",
        "raft-remove-peer/a", "raft-yield/a", "raft-yield-hint/a", "raft-snapshot",
        "raft-follower-health-report/t/b/a",
    ],
)  # fmt: skip
async def test_raft_routes_return_an_error_without_raft(http: httpx.AsyncClient, path: str) -> None:
    reply = await http.get(f"/api/{path}")
    name = path.partition("/")[0]
    assert reply.status_code == 500
    assert reply.json() == {
        "Code": "ERROR",
        "Message": f"{name}: not running with raft setup",
        "Details": None,
    }


async def test_the_hostname_resolve_cache_can_be_listed_and_reset(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    reply = (await http.get("/api/hostname-resolve-cache")).json()
    assert (reply["Code"], reply["Details"]) == (
        "OK",
        {"db-alias": {"Object": "db-7.example.com", "Expiration": 1_700_000_000_000_000_000}},
    )
    reply = (await http.get("/api/reset-hostname-resolve-cache")).json()
    assert (reply["Code"], reply["Details"]) == ("OK", None)
    assert [name for name, *_ in node.calls] == ["reset-hostname-resolves"]
