"""What the web page reads and sends: views, files, addresses, changes by POST."""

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
    states = {one["ClusterAlias"]: (one["State"], one["Rank"]) for one in found["Clusters"]}
    assert states == {str(ALONE): ("No successor", 2), "orders": ("No failover", 5)}, "no filter matches it"
    assert found["Standing"]["Headline"] == f"{ALONE} has no successor. orders has no automatic failover."


async def test_a_tree_says_what_is_wrong_and_with_whom(node: MemoryNode, http: httpx.AsyncClient) -> None:
    master, well, broken, *_ = fleet()
    error = (
        "Could not execute Write_rows event on table shop.line_items; Duplicate entry '7' for key 'PRIMARY'"
    )
    broken = replace(broken, is_downtimed=False, last_sql_error=error, last_sql_errno=1062)
    node.show([master, well, broken])
    found = (await http.get("/api/v2/clusters/orders/tree")).json()
    sentence = "orders-3:3307 is not replicating: duplicate key in line_items."
    assert (found["Cluster"]["State"], found["Cluster"]["Sentence"]) == ("Degraded", sentence)
    servers = {one["Name"]: one for one in found["Servers"]}
    assert {name: one["Tone"] for name, one in servers.items()} == {
        "orders-1": "ok", "orders-2": "ok", "orders-3:3307": "warn",
    }  # fmt: skip
    assert servers["orders-3:3307"]["Link"] == "stopped"
    assert servers["orders-3:3307"]["Error"] == error


async def test_hostile_names_and_errors_stay_text(node: MemoryNode, http: httpx.AsyncClient) -> None:
    hostile = "<img src=x onerror=alert(1)>"
    master, well, *_ = fleet()
    key = replace(well.key, hostname=hostile)
    stopped = replace(
        well,
        key=key,
        applier_state=ThreadState.STOPPED,
        last_sql_error=f"{hostile}\n" * 200,
        data_center=hostile,
    )
    node.show([master, stopped])
    reply = await http.get("/api/v2/clusters/orders/tree")
    assert "<" not in reply.text
    assert reply.headers["content-type"].startswith("application/json")
    assert reply.json()["Servers"][0]["InstanceKey"]["Hostname"] == hostile


# files and addresses


async def test_each_view_has_the_page_with_a_strict_policy(http: httpx.AsyncClient) -> None:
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


async def test_a_file_is_sent_once(http: httpx.AsyncClient) -> None:
    first = await http.get("/web/main.js")
    assert first.headers["content-type"] == "text/javascript; charset=utf-8"
    assert first.headers["content-encoding"] == "gzip"
    again = await http.get("/web/main.js", headers={"if-none-match": first.headers["etag"]})
    assert (again.status_code, again.content) == (304, b"")


@pytest.mark.parametrize(
    "path", ["nothing.js", "%2e%2e/app.py", "..%2f..%2fpyproject.toml", "%00.js", "x" * 5000]
)
async def test_nothing_outside_of_the_folder_is_served(http: httpx.AsyncClient, path: str) -> None:
    reply = await http.get(f"/web/{path}")
    assert reply.status_code == 404 or "<base href" in reply.text


async def test_programs_get_the_list_of_clusters_as_text(http: httpx.AsyncClient) -> None:
    reply = await http.get("/web/clusters", headers={"accept": "*/*"})
    assert reply.headers["content-type"] == "text/plain; charset=utf-8"
    assert f"{M}  orders  3 instances" in reply.text


@pytest.mark.parametrize(
    ("former", "present"),
    [
        ("cluster/alias/orders", "cluster/orders"),
        ("cluster/instance/db1/3306", "cluster/db1:3306/db1/3306"),
        ("audit-recovery/uid/17:ab", "recovery/17:ab"),
        ("audit-recovery/id/7", "recoveries"),
        ("audit-recovery/alias/a b", "recoveries?cluster=a+b"),
        ("audit/instance/db1/3306", "audit?text=db1%3A3306"),
        ("clusters-analysis", "clusters"),
        ("search/db&x", "clusters?search=db%26x"),
        ("status", "nodes"),
    ],
)
async def test_addresses_of_orchestrators_page_lead_on(tmp_path: Path, former: str, present: str) -> None:
    async with memory_node(tmp_path, URLPrefix="/my") as node, client_of(node) as http:
        reply = await http.get(f"/my/web/{former}")
        assert (reply.status_code, reply.headers["location"]) == (302, f"/my/web/{present}")
        assert '<base href="/my/web/">' in (await http.get("/my/web/nodes")).text


# changes


async def test_a_confirmed_plan_is_refused_once_it_is_another_one(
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
async def test_a_post_of_another_site_is_refused(
    node: MemoryNode, http: httpx.AsyncClient, headers: dict[str, str]
) -> None:
    reply = await http.post(MOVE, headers=headers)
    assert reply.json()["Message"].startswith("Unauthorized: this request may come from another web site")
    assert node.done == []


async def test_reads_take_no_post(http: httpx.AsyncClient) -> None:
    assert (await http.post("/api/v2/overview", headers=PAGE)).status_code == 404


async def test_a_user_who_may_only_look_is_told_so(tmp_path: Path) -> None:
    keys = {"AuthenticationMethod": "multi", "HTTPAuthUser": "dba", "HTTPAuthPassword": "x"}
    async with memory_node(tmp_path, **keys) as node, client_of(node) as http:
        assert (await http.get("/web/nodes")).status_code == 401
        found = (await http.get("/api/v2/session", auth=("readonly", "any"))).json()
        assert (found["User"], found["MayChange"]) == ("readonly", False)
        assert found["WhyNot"] == "readonly has read-only access: log in as HTTPAuthUser"
        assert (await http.get("/api/v2/session", auth=("dba", "x"))).json()["MayChange"]
