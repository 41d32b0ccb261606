"""A node and servers for the tests that kill and stop actors. Each file has its own, as one kills masters."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.chaos.actor_helpers import assert_no_duplicate_actors, persistent_state
from tests.support.nodes.node import WatchedCluster, run_watched_cluster
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def watched_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Yield a node that monitors a master and three replicas."""
    with run_watched_cluster(mysqld, TopologySpec(semi_sync="lossless")) as watched_cluster:
        wait_until(lambda: _count_stored(watched_cluster) == len(watched_cluster.topology.servers), 30)
        yield watched_cluster


def _count_stored(watched_cluster: WatchedCluster) -> int:
    """Count the servers in the store, which they reach a moment after their discovery."""
    with closing(sqlite3.connect(watched_cluster.node.database)) as store:
        return store.execute("SELECT COUNT(*) FROM known_instances").fetchone()[0]


@pytest.fixture
def state_unchanged(watched_cluster: WatchedCluster) -> Iterator[Any]:
    """Check that the test leaves the node's state unchanged, and exactly one process for each actor."""
    node, preferred = watched_cluster.node, watched_cluster.topology.replicas[0]
    wait_until(lambda: node.leads, 20)
    node.api(f"register-candidate/127.0.0.1/{preferred.port}/prefer")
    wait_until(lambda: node.instances()[str(preferred.key)]["PromotionRule"] == "prefer", 10)
    before = persistent_state(node)
    yield before
    wait_until(lambda: persistent_state(node) == before, 10, lambda: f"{persistent_state(node)} == {before}")
    assert_no_duplicate_actors(watched_cluster)
