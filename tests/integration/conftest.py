"""Integration fixtures. Many tests share one node and topology: a Ray head takes seconds of CPU to start."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.folders import short_directory
from tests.support.nodes.node import Node, WatchedCluster, run_watched_cluster

MakeNode = Callable[..., Node]


@pytest.fixture(scope="package")
def watched_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Provide a shared node, with dashboard, that monitors a master and two replicas.

    The second replica has a replica of its own, which is the node's only discovery seed.
    """
    spec = TopologySpec(replicas=2, below_last=1, semi_sync="lossless")
    # A long limit, so that a busy machine does not get the Leader actor restarted for being slow.
    settings = {"RestartLeaderAfterSeconds": 30, "AuditToBackendDB": True}
    with run_watched_cluster(
        mysqld, spec, "--dashboard", seed=lambda topology: topology.below[0], **settings
    ) as cluster:
        yield cluster


@pytest.fixture
def settled_cluster(watched_cluster: WatchedCluster) -> WatchedCluster:
    """Return ``watched_cluster`` once the node sees a writable master with both replicas replicating."""
    watched_cluster.node.wait_settled(watched_cluster.topology.master, watched_cluster.topology.replicas)
    return watched_cluster


@pytest.fixture
def make_node() -> Iterator[MakeNode]:
    """Provide ``make_node(settings, *options)``, which returns a configured node that is not started yet."""
    with ExitStack() as cleanups:

        def make(settings: dict[str, object] | None = None, *options: str, **more: object) -> Node:
            folder = short_directory()
            cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
            node = Node(folder, settings, *options, **more)  # type: ignore[arg-type]
            cleanups.callback(node.destroy)
            return node

        yield make


@pytest.fixture(
    params=[pytest.param("make_topology", marks=pytest.mark.long), "make_mariadb_topology"],
    ids=["mysql", "mariadb"],
)
def make_cluster(request):
    """Return a function that starts a topology and returns a `RecoveryHarness` with the table ``app.t``.

    MySQL starts more slowly than MariaDB, so it runs only with the long tests.
    """
    make = request.getfixturevalue(request.param)

    def make_harness(**spec):
        harness = RecoveryHarness(make(**{"replicas": 2, **spec}))
        harness.create_table()
        return harness

    return make_harness


@pytest.fixture(params=["mysqld", "mariadbd"], ids=["mysql", "mariadb"])
def server_binary(request):
    return request.getfixturevalue(request.param)
