"""One node and one topology for the tests that kill and stop the node's parts."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.chaos.parts import assert_one_of_each, memory
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import Watched, watching


@pytest.fixture(scope="package")
def watched(mysqld: Mysqld) -> Iterator[Watched]:
    """A master and three replicas."""
    with watching(mysqld, TopologySpec(semi_sync="lossless")) as both:
        wait_until(lambda: _count_stored(both) == len(both.topology.servers), 30)
        yield both


def _count_stored(watched: Watched) -> int:
    """Servers reach the store a moment after their discovery."""
    with closing(sqlite3.connect(watched.node.database)) as store:
        return store.execute("SELECT COUNT(*) FROM known_instances").fetchone()[0]


@pytest.fixture
def remembered(watched: Watched) -> Iterator[Any]:
    """Checks that the node has the same state after the test as before it, and each of its actors once."""
    node, preferred = watched.node, watched.topology.replicas[0]
    wait_until(lambda: node.leads, 20)
    node.api(f"register-candidate/127.0.0.1/{preferred.port}/prefer")
    wait_until(lambda: node.instances()[str(preferred.key)]["PromotionRule"] == "prefer", 10)
    before = memory(node)
    yield before
    wait_until(lambda: memory(node) == before, 10, lambda: f"{memory(node)} == {before}")
    assert_one_of_each(watched)
