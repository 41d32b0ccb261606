"""A head and a worker, as the systemd units start them: gateways, probes, and the death of either.

systemd itself does not run here: ``tests/support/hosts/units.py`` runs the same unit files.
"""

from __future__ import annotations

import json
import re
import signal
import ssl
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from services.host.processes import Process
from services.host.tls_files import client_context
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.hosts.certificates import Authority
from tests.support.hosts.promises import Promise
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import http_get, settings_of
from tests.support.nodes.ray_cluster import RayCluster, ray_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.alone

WORKER = "127.0.0.12"
HEAD_SECONDS = 10
"""The time from the head's death until its API and all actors are back.

With a head, a worker and four servers on two processors, this takes 6.3 to 7.4 s, mostly CPU time for
starting Ray and the actors.
"""
PROBES_SECONDS = 30
"""The time until each server has been polled again."""
MOVED_SECONDS = 20
"""The time from a worker's death until its probes run elsewhere. Ray needs 5 to 6 s to declare it dead."""


@dataclass(frozen=True)
class Deployment:
    """A Ray cluster with at most three probes per Ray node, too few for four servers on the head alone."""

    cluster: RayCluster
    topology: MySQLTopology


@contextmanager
def _head(mysqld: Mysqld) -> Iterator[Deployment]:
    stage = Stage(mysqld)
    try:
        topology = stage.topology(TopologySpec(semi_sync="lossless"))
        settings = settings_of(topology.accounts.orchestray, topology.master, ProbeActorsMax=3)
        with ray_cluster(settings) as cluster:
            cluster.start()
            cluster.wait_instances(topology.servers)
            yield Deployment(cluster, topology)
    finally:
        stage.clear()


@pytest.fixture
def head(mysqld: Mysqld) -> Iterator[Deployment]:
    with _head(mysqld) as head:
        yield head


@pytest.fixture(scope="module")
def deployment(mysqld: Mysqld) -> Iterator[Deployment]:
    """Yield a head with one worker."""
    with _head(mysqld) as deployment:
        deployment.cluster.add_worker(WORKER)
        yield deployment


def probe_counts(deployment: Deployment) -> tuple[int, int]:
    """Return the number of probes on the head and on the worker."""
    worker = deployment.cluster.workers[WORKER].tracker
    titles = list(worker.processes().values())
    return len(deployment.cluster.actors("probe")), sum("Probe(" in title for title in titles)


def is_spread(deployment: Deployment) -> bool:
    return probe_counts(deployment) == (2, 2)


def all_fresh(deployment: Deployment) -> bool:
    known = deployment.cluster.instances()
    return len(known) == len(deployment.topology.servers) and all(
        instance["IsLastCheckValid"] and instance["SecondsSinceLastSeen"]["Int64"] <= 2
        for instance in known.values()
    )


def wait_spread(deployment: Deployment) -> None:
    wait_until(
        lambda: is_spread(deployment) and all_fresh(deployment),
        90,
        lambda: f"{probe_counts(deployment)} {deployment.cluster.diagnostics()}",
    )


def worker_get(deployment: Deployment, path: str) -> tuple[int, object]:
    try:
        return http_get(f"{deployment.cluster.worker_url(WORKER)}/api/{path}", 5)
    except OSError as error:
        return 0, str(error)


def probe_names(deployment: Deployment) -> list[str]:
    titles = list(deployment.cluster.tracker.processes().values())
    if WORKER in deployment.cluster.workers:
        titles += deployment.cluster.workers[WORKER].tracker.processes().values()
    return sorted(found[1] for title in titles if (found := re.match(r"ray::Probe\(([\w.:]+)\)", title)))


@pytest.mark.long
def test_adding_a_worker_gives_each_server_its_own_probe_without_a_gap_in_polls(head: Deployment) -> None:
    """On one Ray node, up to three probes share the four servers by name; on two, each server has its own.

    The old probes keep polling until the new ones report.
    """
    cluster = head.cluster

    def story() -> str:
        return f"{probe_names(head)} {cluster.diagnostics()}"

    shared = (["0", "1"], ["0", "2"], ["1", "2"], ["0", "1", "2"])
    wait_until(lambda: probe_names(head) in shared, 40, story)
    cluster.add_worker(WORKER)
    servers = sorted(str(server.key) for server in head.topology.servers)
    stale: set[str] = set()

    def has_one_probe_per_server() -> bool:
        known = cluster.instances()
        late = 4
        stale.update(
            name for name, instance in known.items() if instance["SecondsSinceLastSeen"]["Int64"] > late
        )
        return probe_names(head) == servers

    wait_until(has_one_probe_per_server, 90, story)
    assert not stale


@pytest.mark.long
def test_probes_spread_over_the_nodes(deployment: Deployment) -> None:
    wait_spread(deployment)


@pytest.mark.long
def test_the_worker_serves_the_api(deployment: Deployment) -> None:
    wait_until(
        lambda: worker_get(deployment, "leader-check") == (200, "OK"),
        30,
        lambda: worker_get(deployment, "status"),
    )
    status, instances = worker_get(deployment, "all-instances")
    assert status == 200
    assert isinstance(instances, list)
    assert len(instances) == len(deployment.topology.servers)
    # The store is a file on the head.
    assert worker_get(deployment, "audit-recovery") == (200, [])
    # A change, requested at a worker's gateway and made by the head's actors.
    replica = deployment.topology.replicas[0]
    assert worker_get(deployment, f"register-candidate/127.0.0.1/{replica.port}/prefer")[0] == 200
    wait_until(lambda: deployment.cluster.instances()[str(replica.key)]["PromotionRule"] == "prefer", 10)


@pytest.mark.long
def test_the_workers_leader_check_fails_soon_after_the_leader_is_paused(deployment: Deployment) -> None:
    leader = deployment.cluster.actor("leader")
    assert leader.signal(signal.SIGSTOP)
    promise = Promise(4)  # a lease of 3 s
    promise.wait_for(lambda: worker_get(deployment, "leader-check")[0] == 404)
    wait_until(lambda: not leader.is_alive, 20)
    wait_until(lambda: worker_get(deployment, "leader-check")[0] == 200, 20)


@pytest.mark.long
def test_a_killed_gateway_on_a_worker_is_restarted(deployment: Deployment) -> None:
    pids = [
        pid
        for pid, title in deployment.cluster.workers[WORKER].tracker.processes().items()
        if title.startswith("ray::Gateway")
    ]
    assert len(pids) == 1
    assert Process.of(pids[0]).signal(signal.SIGKILL)
    Promise(5).wait_for(lambda: worker_get(deployment, "all-instances")[0] == 200)


@pytest.mark.essential
def test_the_death_of_a_worker_moves_its_probes(deployment: Deployment) -> None:
    """All of the worker's processes die at once. When the worker returns, so do its gateway and probes."""
    wait_spread(deployment)
    promise = Promise(MOVED_SECONDS)
    deployment.cluster.workers[WORKER].die()
    promise.wait_for(
        lambda: probe_counts(deployment) == (4, 0) and all_fresh(deployment), lambda: probe_counts(deployment)
    )
    print(f"probes moved after {promise.elapsed:.1f} s")
    deployment.cluster.add_worker(WORKER)
    wait_spread(deployment)
    wait_until(lambda: worker_get(deployment, "leader-check") == (200, "OK"), 30)


@pytest.mark.parametrize("victim", ["gcs_server", "ray start"])
@pytest.mark.long
def test_a_killed_head_restarts_with_its_actors(deployment: Deployment, victim: str) -> None:
    """This includes detached actors. The worker's probes keep running until probes are redistributed."""
    cluster = deployment.cluster
    wait_spread(deployment)
    before = cluster.head.restarts
    on_worker = {
        pid for pid, title in cluster.workers[WORKER].tracker.processes().items() if "Probe(" in title
    }
    former = [cluster.actor(kind) for kind in ("topology", "leader", "gateway")]
    process = cluster.head_process() if victim == "ray start" else cluster.ray_process(victim)
    assert process.signal(signal.SIGKILL)
    assert process.wait_for_exit(5)
    promise = Promise(HEAD_SECONDS)
    # The old actors may keep replying for a moment.
    wait_until(lambda: not cluster.head.is_active and not any(actor.is_alive for actor in former), 20)
    print(f"gone after {promise.elapsed:.1f} s")
    assert on_worker <= set(cluster.workers[WORKER].tracker.processes())
    promise.wait_for(lambda: cluster.leads, cluster.diagnostics)
    print(f"{victim} killed: leads after {promise.elapsed:.1f} s")
    wait_until(lambda: all_fresh(deployment), PROBES_SECONDS, cluster.diagnostics)
    print(f"and has looked at all servers after {promise.elapsed:.1f} s")
    wait_until(lambda: cluster.head.is_active, 30, cluster.diagnostics)
    assert cluster.head.restarts == before + 1
    wait_until(lambda: worker_get(deployment, "leader-check") == (200, "OK"), 30)
    wait_spread(deployment)


@pytest.mark.long
def test_a_worker_needs_no_tls_files(mariadbd: Mysqld, tmp_path, request) -> None:
    authority, stage = Authority(tmp_path), Stage(mariadbd)
    request.addfinalizer(stage.clear)
    files = authority.files(WORKER)
    ca, certificate, key = map(str, (authority.file, files.certificate, files.key))
    options = {"ssl-ca": ca, "ssl-cert": certificate, "ssl-key": key}
    topology = stage.topology(TopologySpec(replicas=1, options=options))
    tls = {"SSLCAFile": ca, "SSLCertFile": certificate, "SSLPrivateKeyFile": key}
    tls |= {f"MySQLTopology{name}": file for name, file in tls.items()}
    settings = settings_of(
        topology.accounts.orchestray, topology.master, UseSSL=True, MySQLTopologyUseMutualTLS=True, **tls
    )
    without_files = (
        "/usr/bin/unshare",
        "--mount",
        "sh",
        "-c",
        f'mount -t tmpfs none {tmp_path} && exec "$@"',
        "sh",
    )
    context = client_context(str(ca))
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with ray_cluster(settings) as cluster:
        worker = cluster.start().add_worker(WORKER, without_files)
        wait_until(lambda: "Probe(" in str(worker.tracker.processes()), 120, cluster.diagnostics)
        time.sleep(8)  # failed polls would be reported by now
        with urllib.request.urlopen(
            f"https://{WORKER}:{cluster.port}/api/health", timeout=10, context=context
        ) as reply:
            assert "poll" not in str(json.load(reply)["Details"]["Warnings"])
