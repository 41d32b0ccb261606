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
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import Watched


def dashboard_actors(watched: Watched, token: str) -> str:
    """Return the Ray dashboard's list of actors."""
    found = re.search(r"Ray dashboard (\S+), token in (\S+)", watched.node.said)
    assert found is not None, watched.node.said
    headers = {"Authorization": f"Bearer {token or Path(found[2]).read_text().strip()}"}
    request = urllib.request.Request(f"{found[1]}/api/v0/actors", headers=headers)
    with urllib.request.urlopen(request, timeout=20) as reply:
        return str(reply.read().decode())


def client(watched: Watched, *arguments: str) -> tuple[int, list[str], float]:
    """Run ``orchestray -c …`` and return its exit status, output lines and duration in seconds."""
    began = time.perf_counter()
    done = subprocess.run(
        [sys.executable, "-m", "api.cli.main", "-U", watched.node.url, "-c", *arguments],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout.splitlines(), time.perf_counter() - began


def test_discovery_from_a_leaf_finds_every_server_at_any_depth(watched: Watched) -> None:
    topology, instances = watched.topology, watched.node.instances()
    assert set(instances) == {str(server.key) for server in topology.servers}
    depths = {key: instance["ReplicationDepth"] for key, instance in instances.items()}
    assert depths[str(topology.master.key)] == 0
    assert {depths[str(server.key)] for server in topology.replicas} == {1}
    assert depths[str(topology.below[0].key)] == 2


@pytest.mark.parametrize("kind", ["leader", "topology", "gateway", "probe"])
def test_actors_have_the_same_cpu_priority_as_the_service(watched: Watched, kind: str) -> None:
    """Ray's own default for workers is a niceness of 15."""
    ours = os.getpriority(os.PRIO_PROCESS, watched.node.pid)
    assert {os.getpriority(os.PRIO_PROCESS, actor.pid) for actor in watched.node.actors(kind)} == {ours}


def test_the_dashboard_names_the_probe_of_every_server(watched: Watched) -> None:
    shown = dashboard_actors(watched, "")
    for server in watched.topology.servers:
        assert f"Probe({server.key})" in shown


def _ray_metrics(watched: Watched) -> str:
    """Return the metrics that Ray's agent on this node exports."""
    found = re.search(r"Ray dashboard \S+, token in (\S+)", watched.node.said)
    titles = " ".join(watched.node.marked.processes().values())
    session = re.search(r"--session-dir=(\S+)", titles)
    assert found is not None
    assert session is not None, titles
    (port,) = [file.read_text() for file in Path(session[1]).glob("metrics_export_port_*")]
    headers = {"Authorization": f"Bearer {Path(found[1]).read_text().strip()}"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}/metrics", headers=headers)
    with urllib.request.urlopen(request, timeout=20) as reply:
        return str(reply.read().decode())


def test_ray_exports_metrics_for_every_probe(watched: Watched) -> None:
    def probe_metrics() -> dict[tuple[str, str, str], float] | None:
        found = {
            (
                sample.name.removeprefix("ray_orchestray_probe_"),
                labels["probe"],
                labels.get("outcome", ""),
            ): sample.value
            for family in text_string_to_metric_families(_ray_metrics(watched))
            for sample in family.samples
            if "probe" in (labels := sample.labels)
        }
        return found if len(found) >= 9 * len(watched.topology.servers) - 1 else None  # the master has no lag

    found = wait_until(probe_metrics, 60, "figures of all probes")
    for server in watched.topology.servers:
        assert found["servers", str(server.key), ""] == 1
        assert found["outcomes", str(server.key), "ok"] == 1
        assert found["late_seconds", str(server.key), ""] < 5
        assert found["server_reachable", str(server.key), ""] == 1
        assert found["server_is_master", str(server.key), ""] == (server is watched.topology.master)


@pytest.mark.long
def test_a_lag_that_is_unknown_is_no_longer_exported(watched: Watched) -> None:
    replica = watched.topology.below[0]
    series = re.compile(rf'server_lag_seconds\{{.*server="{replica.key}"')
    wait_until(lambda: series.search(_ray_metrics(watched)), 50)

    replica.query("STOP REPLICA SQL_THREAD")
    try:
        wait_until(lambda: not series.search(_ray_metrics(watched)), 50)
    finally:
        replica.query("START REPLICA SQL_THREAD")


def test_a_single_node_listens_only_on_loopback(watched: Watched) -> None:
    dashboard_actors(watched, "")  # the dashboard starts last
    ours = {f"pid={pid}," for pid in watched.node.marked.processes()}
    sockets = subprocess.run(["ss", "-Hltnp"], capture_output=True, text=True, timeout=10, check=True).stdout
    listening = [line for line in sockets.splitlines() if any(pid in line for pid in ours)]
    assert len(listening) > 10
    assert [line for line in listening if not re.search(r"127\.0\.0\.1|\[::1\]", line.split()[3])] == []


def test_the_dashboard_rejects_a_wrong_token(watched: Watched) -> None:
    with pytest.raises(urllib.error.HTTPError) as refused:
        dashboard_actors(watched, "wrong")
    refused.value.close()
    assert refused.value.code in (401, 403)


def test_the_client_prints_the_discovered_topology(watched: Watched) -> None:
    master = str(watched.topology.master.key)
    leaf, middle = watched.topology.below[0], watched.topology.replicas[-1]
    servers = sorted(str(server.key) for server in watched.topology.servers)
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
        status, output, _ = client(watched, *arguments)
        assert (arguments, status, output) == (arguments, 0, lines)
    status, tree, _ = client(watched, "topology", "-a", master)
    assert status == 0
    assert tree[0].startswith(f"{master} ")
    assert [line.split()[1] for line in tree[1:] if line.startswith("  + ")] == [str(leaf.key)]
    assert client(watched, "recover", "-i", master)[0] == 1


def test_the_client_starts_in_well_under_half_a_second(watched: Watched) -> None:
    took = min(client(watched, "which-api")[2] for _ in range(5))
    check_speed(took, 0.5)


def test_an_instance_has_orchestrators_fields(watched: Watched) -> None:
    leaf = watched.node.instances()[str(watched.topology.below[0].key)]
    assert leaf["SecondsBehindMaster"] == {"Int64": 0, "Valid": True}
    assert leaf["MasterKey"]["Port"] == watched.topology.replicas[-1].port
    assert (leaf["ReplicationIOThreadRuning"], leaf["Slave_IO_Running"], leaf["QSP"]) == (True, True, {})
    assert (leaf["UsingOracleGTID"], leaf["FlavorName"], leaf["LastCheckOutcome"]) == (True, "MySQL", "ok")
    assert len(leaf) > 100, json.dumps(leaf)
