"""Tests the routes that the web UI uses: views, static files, redirects and changes by POST."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import httpx
import pytest

from services.model.channel import ThreadState
from services.model.request_errors import OperationRunningError
from services.planning.plan import PLAN_CHANGED
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import ALONE, R1, R2, M, MemoryNode, fleet

PAGE = {"x-orchestray": "page"}
HTML = {"accept": "text/html,*/*;q=0.8"}
MOVE = f"/api/relocate/{R1.hostname}/{R1.port}/{R2.hostname}/{R2.port}"


async def test_the_overview_has_each_cluster_with_its_state(http: httpx.AsyncClient) -> None:
    found = (await http.get("/api/v2/overview")).json()
    states = {cluster["ClusterAlias"]: (cluster["State"], cluster["Rank"]) for cluster in found["Clusters"]}
    assert states == {str(ALONE): ("No failover", 6), "orders": ("No failover", 6)}, "no filter matches it"
    assert found["Standing"]["Headline"] == f"orders and {ALONE} have no automatic failover."


async def test_the_tree_names_the_broken_replica_and_its_error(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    master, healthy, broken, *_ = fleet()
    error = (
        "Could not execute Write_rows event on table shop.line_items; Duplicate entry '7' for key 'PRIMARY'"
    )
    broken = replace(broken, is_downtimed=False, last_sql_error=error, last_sql_errno=1062)
    node.set_instances([master, healthy, broken])
    found = (await http.get("/api/v2/clusters/orders/tree")).json()
    sentence = "The SQL thread of orders-3:3307 has failed: duplicate key in line_items."
    assert (found["Cluster"]["State"], found["Cluster"]["Sentence"]) == ("Degraded", sentence)
    servers = {server["Name"]: server for server in found["Servers"]}
    assert {name: server["Tone"] for name, server in servers.items()} == {
        "orders-1": "ok", "orders-2": "ok", "orders-3:3307": "warn",
    }  # fmt: skip
    assert servers["orders-3:3307"]["Link"] == "stopped"
    assert servers["orders-3:3307"]["Error"] == error


async def test_hostile_names_and_errors_stay_text(node: MemoryNode, http: httpx.AsyncClient) -> None:
    hostile = "<img src=x onerror=alert(1)>"
    master, healthy, *_ = fleet()
    key = replace(healthy.key, hostname=hostile)
    stopped = replace(
        healthy,
        key=key,
        applier_state=ThreadState.STOPPED,
        last_sql_error=f"{hostile}\n" * 200,
        data_center=hostile,
    )
    node.set_instances([master, stopped])
    reply = await http.get("/api/v2/clusters/orders/tree")
    assert "<" not in reply.text
    assert reply.headers["content-type"].startswith("application/json")
    assert reply.json()["Servers"][0]["InstanceKey"]["Hostname"] == hostile


# static files and URLs


async def test_each_view_is_served_with_a_strict_content_security_policy(http: httpx.AsyncClient) -> None:
    for path in (
        "clusters",
        "cluster/orders",
        "cluster/orders/db.example.com/3306",
        "recovery/1:ab",
        "nodes",
    ):
        reply = await http.get(f"/web/{path}", headers=HTML)
        assert (reply.status_code, reply.headers["content-type"]) == (200, "text/html; charset=utf-8"), path
        policy = reply.headers["content-security-policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy


async def test_a_static_file_with_a_matching_etag_gets_304(http: httpx.AsyncClient) -> None:
    first = await http.get("/web/main.js")
    assert first.headers["content-type"] == "text/javascript; charset=utf-8"
    assert first.headers["content-encoding"] == "gzip"
    again = await http.get("/web/main.js", headers={"if-none-match": first.headers["etag"]})
    assert (again.status_code, again.content) == (304, b"")


@pytest.mark.parametrize(
    "path", ["nothing.js", "%2e%2e/app.py", "..%2f..%2fpyproject.toml", "%00.js", "x" * 5000]
)
async def test_nothing_outside_the_web_folder_is_served(http: httpx.AsyncClient, path: str) -> None:
    reply = await http.get(f"/web/{path}")
    assert reply.status_code == 404 or "<base href" in reply.text


async def test_non_browser_clients_get_the_cluster_list_as_text(http: httpx.AsyncClient) -> None:
    reply = await http.get("/web/clusters", headers={"accept": "*/*"})
    assert reply.headers["content-type"] == "text/plain; charset=utf-8"
    assert f"{M}  orders  3 instances" in reply.text


@pytest.mark.parametrize(
    ("former", "present"),
    [
        ("cluster/alias/orders", "cluster/orders"),
        ("cluster/instance/db1/3306", "cluster/db1:3306/db1/3306"),
        ("audit-recovery/uid/17:ab", "recovery/17:ab"),
        ("audit-recovery?activeOnly=true", "recoveries?activeOnly=true"),
        ("audit-recovery/id/7", "recoveries"),
        ("audit-recovery/alias/a b", "recoveries?cluster=a+b"),
        ("audit/instance/db1/3306", "audit?text=db1%3A3306"),
        ("clusters-analysis", "clusters"),
        ("search/db&x", "clusters?search=db%26x"),
        ("status", "nodes"),
    ],
)
async def test_urls_of_orchestrators_web_ui_are_redirected(tmp_path: Path, former: str, present: str) -> None:
    async with memory_node(tmp_path, URLPrefix="/my") as node, client_of(node) as http:
        reply = await http.get(f"/my/web/{former}")
        assert (reply.status_code, reply.headers["location"]) == (302, f"/my/web/{present}")
        assert '<base href="/my/web/">' in (await http.get("/my/web/nodes")).text


# changes


async def test_an_operation_is_refused_if_the_confirmed_plan_has_changed(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    plan = (await http.post(f"{MOVE}?dry-run=true", headers=PAGE)).json()["Details"]
    assert (plan["Title"], plan["Verb"]) == ("Move orders-2 to replicate from orders-3:3307", "Move")
    assert (await http.post(f"{MOVE}?plan={plan['Id']}", headers=PAGE)).status_code == 200
    reply = await http.post(f"{MOVE}?plan={'0' * 32}", headers=PAGE)
    assert (reply.status_code, reply.json()["Message"]) == (500, PLAN_CHANGED)
    assert reply.json()["ErrorCode"] == "plan-changed"


async def test_an_operation_that_outlasts_its_request_has_an_error_code(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.fails_with = OperationRunningError("in any words")
    reply = await http.post(MOVE, headers=PAGE)
    assert (reply.status_code, reply.json()["ErrorCode"]) == (500, "still-running")


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {**PAGE, "sec-fetch-site": "cross-site"},
        {**PAGE, "sec-fetch-site": "same-site"},
        {**PAGE, "origin": "http://evil.example"},
        {**PAGE, "origin": "null"},
    ],
)
async def test_a_cross_site_post_is_refused(
    node: MemoryNode, http: httpx.AsyncClient, headers: dict[str, str]
) -> None:
    reply = await http.post(MOVE, headers=headers)
    assert reply.json()["Message"].startswith("Unauthorized: this request may come from another web site")
    assert node.calls == []


async def test_a_post_to_a_read_route_is_404(http: httpx.AsyncClient) -> None:
    assert (await http.post("/api/v2/overview", headers=PAGE)).status_code == 404


async def test_the_session_tells_a_read_only_user_why_changes_are_refused(tmp_path: Path) -> None:
    keys = {"AuthenticationMethod": "multi", "HTTPAuthUser": "dba", "HTTPAuthPassword": "x"}
    async with memory_node(tmp_path, **keys, HTTPReadOnlyPassword="any") as node, client_of(node) as http:
        assert (await http.get("/web/nodes")).status_code == 401
        found = (await http.get("/api/v2/session", auth=("readonly", "any"))).json()
        assert (found["User"], found["MayChange"]) == ("readonly", False)
        assert found["WhyNot"] == "readonly has read-only access: log in as HTTPAuthUser"
        assert (await http.get("/api/v2/session", auth=("dba", "x"))).json()["MayChange"]
