"""Tests ``/metrics`` with the parser of the official Prometheus client library."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from api.exposition.clusters import CLUSTERS_MAX, OTHERS, REPLICAS_MAX
from services.leadership.raft.status import FOLLOWER, MemberStatus
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.topology.tree import TreePolicy, derive
from tests.support.hosts.promises import check_speed
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import NOW, R1, M, MemoryNode, fleet, master, replica

Samples = dict[tuple[str, tuple[tuple[str, str], ...]], float]

ORCHESTRATOR_METRICS = {
    "orchestrator_discoveries_total": "counter",
    "orchestrator_discovery_errors_total": "counter",
    "orchestrator_instances_total": "gauge",
    "orchestrator_clusters_total": "gauge",
    "orchestrator_recoveries_total": "counter",
    "orchestrator_recovery_duration_seconds": "histogram",
}


async def scrape(http: httpx.AsyncClient, path: str = "/metrics", **headers: str) -> Samples:
    reply = await http.get(path, headers=headers)
    assert reply.status_code == 200
    assert reply.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    found: Samples = {}
    for family in text_string_to_metric_families(reply.text):
        assert family.documentation
        for sample in family.samples:
            key = sample.name, tuple(sorted(sample.labels.items()))
            assert key not in found, "a scraper refuses a series that is there twice"
            found[key] = sample.value
    return found


def value(found: Samples, name: str, **labels: str) -> float | None:
    return found.get((name, tuple(sorted(labels.items()))))


async def test_orchestrators_metrics_keep_their_names_and_types(http: httpx.AsyncClient) -> None:
    text = (await http.get("/metrics")).text
    types = dict(line.split()[2:] for line in text.splitlines() if line.startswith("# TYPE"))
    assert ORCHESTRATOR_METRICS.items() <= types.items()


async def test_polls_are_counted_by_outcome_and_duration(node: MemoryNode, http: httpx.AsyncClient) -> None:
    for seconds, outcome in ((0.002, "ok"), (0.003, "ok"), (2.0, "silent")):
        node.measured.check(M, seconds, "", outcome=outcome)
    found = await scrape(http)
    assert value(found, "orchestrator_discoveries_total") == 3
    assert value(found, "orchestrator_discovery_errors_total") == 1
    assert value(found, "orchestray_polls_total", outcome="ok") == 2
    assert value(found, "orchestray_polls_total", outcome="silent") == 1
    assert value(found, "orchestray_polls_total", outcome="refused") == 0, "there from the beginning"
    assert value(found, "orchestray_poll_duration_seconds_bucket", le="0.0025") == 1
    assert value(found, "orchestray_poll_duration_seconds_bucket", le="+Inf") == 3
    assert value(found, "orchestray_poll_duration_seconds_sum") == pytest.approx(2.005)
    assert value(found, "orchestrator_instances_total") == 4
    assert value(found, "orchestrator_clusters_total") == 2


async def test_debug_metrics_returns_orchestrators_counters_as_json(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    for outcome in ("ok", "ok", "silent"):
        node.measured.check(M, 0.1, "", outcome=outcome)
    node.measured.totals.recovery("DeadMaster", "failed", 0.1, {})
    node.measured.totals.recovery("DeadMasterAndSomeReplicas", "success", 0.1, {})
    found = (await http.get("/debug/metrics")).json()
    assert (found["discoveries.attempt"], found["discoveries.fail"], found["elect.is_elected"]) == (3, 1, 1)
    assert [found[f"recover.dead_master.{suffix}"] for suffix in ("start", "success", "fail")] == [2, 1, 1]
    assert (found["recover.dead_co_master.start"], found["recover.pending"]) == (0, 0)


async def test_cluster_metrics_show_writability_lag_and_poll_age(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    lagging = replica(R1, M, replication_lag_seconds=40, sql_delay_seconds=10, checked_at=NOW - 30)
    node.set_instances([lagging, *(server for server in fleet() if server.key != R1)])
    found = await scrape(http)
    assert value(found, "orchestray_cluster_writable", cluster="orders") == 1
    assert value(found, "orchestray_replication_lag_seconds", cluster="orders") == 30
    assert value(found, "orchestray_replica_lag_seconds", cluster="orders", server=str(R1)) == 30
    assert value(found, "orchestray_poll_age_seconds", cluster="orders") == 30
    assert value(found, "orchestray_unpolled_clusters") == 1
    assert value(found, "orchestray_recovery_held_back", cluster="orders", reason="filter") == 1


async def test_the_loss_outcome_metric_accounts_for_a_blocked_failover(http: httpx.AsyncClient) -> None:
    found = await scrape(http)
    for lost, outcome in ((M, "needs-human"), (R1, "writes-continue")):
        labels = {"cluster": "orders", "kind": "server", "lost": str(lost), "outcome": outcome}
        assert value(found, "orchestray_loss_outcome", **labels) == 1


async def test_a_problem_is_exported_only_while_it_lasts(node: MemoryNode, http: httpx.AsyncClient) -> None:
    dead = {"last_check_outcome": CheckOutcome.REFUSED, "last_check_error": "refused"}
    broken = replica(R1, M, last_io_errno=2003, last_io_error="error connecting to master")
    broken = replace(broken, receiver_state=type(broken.receiver_state).OTHER)
    node.set_instances([master(M, replicas=(R1,), suggested_cluster_alias="orders", **dead), broken])
    found = await scrape(http)
    assert value(found, "orchestray_problems", cluster="orders", code="DeadMaster") == 1
    assert value(found, "orchestray_cluster_writable", cluster="orders") == 0
    assert value(found, "orchestray_servers", outcome="refused") == 1
    node.set_instances(fleet())
    assert value(await scrape(http), "orchestray_problems", cluster="orders", code="DeadMaster") is None


async def test_recoveries_are_counted_with_their_durations(node: MemoryNode, http: httpx.AsyncClient) -> None:
    before = await scrape(http)
    assert value(before, "orchestrator_recoveries_total", type="DeadMaster", result="success") == 0
    node.measured.totals.recovery("DeadMaster", "success", 0.17, {"open": 0.02, "repoint": 0.03})
    node.measured.totals.unacknowledged = {("DeadMaster", "success"): 1}
    found = await scrape(http)
    assert value(found, "orchestrator_recoveries_total", type="DeadMaster", result="success") == 1
    assert value(found, "orchestrator_recovery_duration_seconds_count") == 1
    assert value(found, "orchestray_recovery_stage_seconds_sum", stage="repoint") == pytest.approx(0.03)
    assert value(found, "orchestray_recoveries_unacknowledged", type="DeadMaster", result="success") == 1


async def test_leadership_and_raft_state_are_exported(node: MemoryNode, http: httpx.AsyncClient) -> None:
    node.leader_info = replace(node.leader_info, term=7, lease_seconds=2.5)
    node.raft = MemberStatus(
        bind="a:1",
        advertise="a:1",
        state=FOLLOWER,
        leader="b:1",
        peers=("a:1", "b:1", "c:1"),
        reached=("a:1",),
    )
    found = await scrape(http)
    wanted = {"healthy": 1, "leader": 1, "term": 7, "lease_seconds": 2.5, "raft_members": 3}
    wanted |= {"raft_members_reached": 1, "raft_quorum": 1, "recoveries_enabled": 1}
    assert {name: value(found, f"orchestray_{name}") for name in wanted} == wanted
    node.is_leader, node.error = False, "the store is gone"
    found = await scrape(http)
    assert [value(found, f"orchestray_{name}") for name in ("healthy", "leader", "lease_seconds")] == [
        0,
        0,
        0,
    ]


async def test_requests_are_counted_by_route(node: MemoryNode, http: httpx.AsyncClient) -> None:
    for path in (f"instance/{M.hostname}/3306", f"instance/{R1.hostname}/3306", "no-such", "nor/this"):
        await http.get(f"/api/{path}")
    for path in ("events?wait=0.01", "v2/stream"):
        assert (await http.head(f"/api/{path}")).status_code == 200
    found = await scrape(http)
    requests = "orchestray_api_requests_total"
    assert value(found, requests, route="/instance/{host}/{port}", status="200") == 2
    assert value(found, requests, route="", status="404") == 2
    assert value(found, "orchestray_api_request_duration_seconds_count") == 4


async def test_metrics_can_be_disabled(tmp_path: Path) -> None:
    async with memory_node(tmp_path, PrometheusEnabled=False) as node, client_of(node) as http:
        assert (await http.get("/metrics")).status_code == 404


BASIC = {"AuthenticationMethod": "basic", "HTTPAuthUser": "u", "HTTPAuthPassword": "p"}


async def test_metrics_need_a_password_by_default_but_health_checks_do_not(tmp_path: Path) -> None:
    async with (
        memory_node(tmp_path, **BASIC, URLPrefix="/db") as node,
        client_of(node, peer="10.0.0.9") as http,
    ):
        for path in ("/metrics", "/db/metrics"):
            assert (await http.get(path)).status_code == 401
            assert (await http.get(path, auth=("u", "p"))).status_code == 200
        for path in ("/health/live", "/db/health/ready", "/health/leader/"):
            assert (await http.get(path)).status_code == 200
    async with (
        memory_node(tmp_path, **BASIC, PrometheusWithoutPassword=True) as node,
        client_of(node, peer="10.0.0.9") as http,
    ):
        assert (await http.get("/metrics")).status_code == 200
        for path in ("/api/clusters", "/metrics/x", "/api/reelect"):
            assert (await http.get(path)).status_code == 401, path


async def test_health_checks_have_the_texts_of_orchestrator(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    async def replies() -> list[tuple[int, object]]:
        paths = [f"/health/{name}" for name in ("live", "ready", "leader")]
        return [(reply.status_code, reply.json()) for reply in [await http.get(path) for path in paths]]

    assert await replies() == [
        (200, {"status": "alive"}), (200, {"status": "ready"}), (200, {"status": "leader"})
    ]  # fmt: skip
    node.is_leader, node.error = False, "the store is gone"
    assert await replies() == [
        (200, {"status": "alive"}), (503, {"status": "not ready"}), (503, {"status": "not leader"})
    ]  # fmt: skip


def _large_fleet(clusters: int, replicas: int) -> list[object]:
    found = []
    for number in range(clusters):
        master_key = InstanceKey(f"m{number:04}", 3306)
        replica_keys = [InstanceKey(f"m{number:04}-r{index}", 3306) for index in range(replicas)]
        found.append(master(master_key, replicas=replica_keys))
        found += [replica(key, master_key) for key in replica_keys]
    return found


async def test_the_number_of_series_is_bounded(node: MemoryNode, http: httpx.AsyncClient) -> None:
    node.topology = derive(_large_fleet(CLUSTERS_MAX + 20, 2), [], TreePolicy(), NOW)  # type: ignore[arg-type]
    assert len(node.topology.instances) > REPLICAS_MAX
    found = await scrape(http)
    clusters = {dict(labels)["cluster"] for name, labels in found if name == "orchestray_cluster_writable"}
    assert len(clusters) == CLUSTERS_MAX + 1
    assert OTHERS in clusters
    assert not [name for name, _ in found if name == "orchestray_replica_lag_seconds"]


async def test_a_scrape_of_two_thousand_servers_is_cheap(node: MemoryNode, http: httpx.AsyncClient) -> None:
    node.topology = derive(_large_fleet(200, 9), [], TreePolicy(), NOW)  # type: ignore[arg-type]
    await scrape(http)
    took = []
    for _ in range(5):
        began = time.process_time()
        await http.get("/metrics")
        took.append(time.process_time() - began)
    check_speed(sorted(took)[2], 0.1)
    print(f"\n{1000 * sorted(took)[2]:.1f} ms of processor time a scrape")


async def test_the_lag_of_a_group_member_is_exported(node: MemoryNode, http: httpx.AsyncClient) -> None:
    group = {"replication_group_name": "g", "replication_group_member_state": "ONLINE"}
    primary = master(M, suggested_cluster_alias="orders", replication_group_member_role="PRIMARY", **group)
    secondary = master(
        R1,
        read_only=True,
        replication_group_member_role="SECONDARY",
        replication_group_primary_key=M,
        replication_lag_seconds=40,
        **group,
    )
    node.set_instances([primary, secondary])
    assert value(await scrape(http), "orchestray_replica_lag_seconds", cluster="orders", server=str(R1)) == 40
