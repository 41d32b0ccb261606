"""A live node seeded with one leaf replica: its discovery, its Ray dashboard and metrics, and the client."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.support.hosts.promises import check_speed
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import wait_until


def dashboard_actors(watched_cluster: WatchedCluster, token: str) -> str:
    """Return the Ray dashboard's list of actors."""
    found = re.search(r"Ray dashboard (\S+), token in (\S+)", watched_cluster.node.log_text)
    assert found is not None, watched_cluster.node.log_text
    headers = {"Authorization": f"Bearer {token or Path(found[2]).read_text().strip()}"}
    request = urllib.request.Request(f"{found[1]}/api/v0/actors", headers=headers)
    with urllib.request.urlopen(request, timeout=20) as reply:
        return str(reply.read().decode())


def client(watched_cluster: WatchedCluster, *arguments: str) -> tuple[int, list[str], float]:
    """Run ``orchestray -c …`` and return its exit status, output lines and duration in seconds."""
    began = time.perf_counter()
    done = subprocess.run(
        [sys.executable, "-m", "api.cli.main", "-U", watched_cluster.node.url, "-c", *arguments],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout.splitlines(), time.perf_counter() - began


def test_discovery_from_a_leaf_finds_every_server_at_any_depth(watched_cluster: WatchedCluster) -> None:
    topology, instances = watched_cluster.topology, watched_cluster.node.instances()
    assert set(instances) == {str(server.key) for server in topology.servers}
    depths = {key: instance["ReplicationDepth"] for key, instance in instances.items()}
    assert depths[str(topology.master.key)] == 0
    assert {depths[str(server.key)] for server in topology.replicas} == {1}
    assert depths[str(topology.below[0].key)] == 2


@pytest.mark.parametrize("kind", ["leader", "topology", "gateway", "probe"])
def test_actors_have_the_same_cpu_priority_as_the_service(watched_cluster: WatchedCluster, kind: str) -> None:
    """Ray's own default for workers is a niceness of 15."""
    ours = os.getpriority(os.PRIO_PROCESS, watched_cluster.node.pid)
    assert {os.getpriority(os.PRIO_PROCESS, actor.pid) for actor in watched_cluster.node.actors(kind)} == {
        ours
    }


def test_the_dashboard_names_the_probe_of_every_server(watched_cluster: WatchedCluster) -> None:
    shown = dashboard_actors(watched_cluster, "")
    for server in watched_cluster.topology.servers:
        assert f"Probe({server.key})" in shown


def _ray_metrics(watched_cluster: WatchedCluster) -> str:
    """Return the metrics that Ray's agent on this node exports."""
    found = re.search(r"Ray dashboard \S+, token in (\S+)", watched_cluster.node.log_text)
    titles = " ".join(watched_cluster.node.tracker.processes().values())
    session = re.search(r"--session-dir=(\S+)", titles)
    assert found is not None
    assert session is not None, titles
    (port,) = [file.read_text() for file in Path(session[1]).glob("metrics_export_port_*")]
    headers = {"Authorization": f"Bearer {Path(found[1]).read_text().strip()}"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}/metrics", headers=headers)
    with urllib.request.urlopen(request, timeout=20) as reply:
        return str(reply.read().decode())


def test_ray_exports_metrics_for_every_probe(watched_cluster: WatchedCluster) -> None:
    def probe_metrics() -> dict[tuple[str, str, str], float] | None:
        found = {
            (
                sample.name.removeprefix("ray_orchestray_probe_"),
                labels["probe"],
                labels.get("outcome", ""),
            ): sample.value
            for family in text_string_to_metric_families(_ray_metrics(watched_cluster))
            for sample in family.samples
            if "probe" in (labels := sample.labels)
        }
        return (
            found if len(found) >= 9 * len(watched_cluster.topology.servers) - 1 else None
        )  # the master has no lag

    found = wait_until(probe_metrics, 60, "figures of all probes")
    for server in watched_cluster.topology.servers:
        assert found["servers", str(server.key), ""] == 1
        assert found["outcomes", str(server.key), "ok"] == 1
        check_speed(found["late_seconds", str(server.key), ""], 5)
        assert found["server_reachable", str(server.key), ""] == 1
        assert found["server_is_master", str(server.key), ""] == (server is watched_cluster.topology.master)


@pytest.mark.long
def test_a_lag_that_is_unknown_is_no_longer_exported(watched_cluster: WatchedCluster) -> None:
    replica = watched_cluster.topology.below[0]
    series = re.compile(rf'server_lag_seconds\{{.*server="{replica.key}"')
    wait_until(lambda: series.search(_ray_metrics(watched_cluster)), 50)

    replica.query("STOP REPLICA SQL_THREAD")
    try:
        wait_until(lambda: not series.search(_ray_metrics(watched_cluster)), 50)
    finally:
        replica.query("START REPLICA SQL_THREAD")


def test_a_single_node_listens_only_on_loopback(watched_cluster: WatchedCluster) -> None:
    dashboard_actors(watched_cluster, "")  # the dashboard starts last
    ours = {f"pid={pid}," for pid in watched_cluster.node.tracker.processes()}
    sockets = subprocess.run(["ss", "-Hltnp"], capture_output=True, text=True, timeout=10, check=True).stdout
    listening = [line for line in sockets.splitlines() if any(pid in line for pid in ours)]
    assert len(listening) > 10
    assert [line for line in listening if not re.search(r"127\.0\.0\.1|\[::1\]", line.split()[3])] == []


def test_the_dashboard_rejects_a_wrong_token(watched_cluster: WatchedCluster) -> None:
    with pytest.raises(urllib.error.HTTPError) as refused:
        dashboard_actors(watched_cluster, "wrong")
    refused.value.close()
    assert refused.value.code in (401, 403)


def test_the_client_prints_the_discovered_topology(watched_cluster: WatchedCluster) -> None:
    master = str(watched_cluster.topology.master.key)
    leaf, middle = watched_cluster.topology.below[0], watched_cluster.topology.replicas[-1]
    servers = sorted(str(server.key) for server in watched_cluster.topology.servers)
    expected = {
        ("clusters",): [master],
        ("all-instances",): servers,
        ("which-cluster-master", "-i", str(leaf.key)): [master],
        ("which-master", "-i", str(leaf.key)): [str(middle.key)],
        ("which-replicas", "-i", str(middle.key)): [str(leaf.key)],
        ("discover", "-i", str(leaf.key)): [str(leaf.key)],
        ("replication-analysis",): [],
        ("api", "-P", "lb-check"): ['"OK"'],
    }
    for arguments, lines in expected.items():
        status, output, _ = client(watched_cluster, *arguments)
        assert (arguments, status, output) == (arguments, 0, lines)
    status, tree, _ = client(watched_cluster, "topology", "-a", master)
    assert status == 0
    assert tree[0].startswith(f"{master} ")
    assert [line.split()[1] for line in tree[1:] if line.startswith("  + ")] == [str(leaf.key)]
    assert client(watched_cluster, "recover", "-i", master)[0] == 1


def test_the_client_starts_in_well_under_half_a_second(watched_cluster: WatchedCluster) -> None:
    took = min(client(watched_cluster, "which-api")[2] for _ in range(5))
    check_speed(took, 0.5)


def test_an_instance_has_orchestrators_fields(watched_cluster: WatchedCluster) -> None:
    leaf = watched_cluster.node.instances()[str(watched_cluster.topology.below[0].key)]
    assert leaf["SecondsBehindMaster"] == {"Int64": 0, "Valid": True}
    assert leaf["MasterKey"]["Port"] == watched_cluster.topology.replicas[-1].port
    assert (leaf["ReplicationIOThreadRuning"], leaf["Slave_IO_Running"], leaf["QSP"]) == (True, True, {})
    assert (leaf["UsingOracleGTID"], leaf["FlavorName"], leaf["LastCheckOutcome"]) == (True, "MySQL", "ok")
    assert len(leaf) > 100, json.dumps(leaf)
