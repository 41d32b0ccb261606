"""Fuzzing a live node from its OpenAPI document causes no crash, no hang and no lost actor."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.nodes.fuzzing import fuzz
from tests.support.nodes.node import WatchedCluster, run_watched_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

EXAMPLES = 8
_ACTORS = ("leader", "topology", "gateway")


@pytest.fixture(scope="module")
def settled_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Start a master and a replica, which is rediscovered if a request makes the node forget it."""
    # Actors are not replaced for being slow, so a new process ID at the end means that one has crashed.
    settings = {"RestartLeaderAfterSeconds": 60, "AuditToBackendDB": True}
    with run_watched_cluster(mysqld, TopologySpec(replicas=1), **settings) as watched:
        yield watched


def test_fuzzed_requests_get_replies_that_match_the_openapi_document(settled_cluster: WatchedCluster) -> None:
    wait_until(lambda: settled_cluster.node.leads, 60)
    actors = {kind: settled_cluster.node.actor(kind).pid for kind in _ACTORS}
    document = settled_cluster.node.api("openapi.json")
    real = [(server.host, server.port) for server in settled_cluster.topology.servers]
    began = time.monotonic()
    counts = fuzz(settled_cluster.node.url, document, real=real, examples=EXAMPLES)
    print(f"{counts.total()} requests in {time.monotonic() - began:.0f} s: {dict(counts)}")
    assert counts.total() > 4 * len(document["paths"])
    assert counts["200"] > 0
    assert {kind: settled_cluster.node.actor(kind).pid for kind in _ACTORS} == actors, (
        settled_cluster.node.log_text
    )
    wait_until(lambda: settled_cluster.node.leads, 60)
    assert settled_cluster.node.api("lb-check") == "OK"
    for server in settled_cluster.topology.servers:  # a request may have made the node forget it
        settled_cluster.node.api(f"discover/{server.host}/{server.port}")
    settled_cluster.node.wait_instances(
        settled_cluster.topology.servers
    )  # in either role: a takeover may have been requested
