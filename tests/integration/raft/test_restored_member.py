"""Restoring a raft member from a backup: its store can be restored, but its raft log cannot."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing

import pytest

from services.sandbox.binaries import Mysqld
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def setup(mysqld: Mysqld) -> Iterator[RaftNodes]:
    with RaftNodes.started(mysqld, size=1, ProbeActorsMax=1) as setup:
        yield setup


@pytest.mark.essential
def test_an_old_log_is_refused_and_the_store_alone_is_enough(setup: RaftNodes) -> None:
    (node,), (first, second) = setup.nodes, setup.topology.replicas
    raft, old, backup = (node.folder / name for name in ("raft", "old", "backup.db"))

    def rules() -> list[object]:
        found = node.instances()
        return [found.get(str(replica.key), {}).get("PromotionRule") for replica in (first, second)]

    node.api(f"register-candidate/127.0.0.1/{first.port}/prefer")
    with closing(sqlite3.connect(node.database)) as source, closing(sqlite3.connect(backup)) as target:
        source.backup(target)  # like the sqlite3 command ".backup", while the node runs
    assert node.stop() == 0
    shutil.copytree(raft, old)
    node.start()
    setup.leader()
    node.api(f"register-candidate/127.0.0.1/{second.port}/must_not")
    assert node.stop() == 0

    shutil.rmtree(raft)
    old.rename(raft)
    node.start()
    wait_until(lambda: "is an older copy" in str(node.get("health")), 20, lambda: node.get("health"))
    status, reply = node.get("health")
    assert status == 500
    assert str(raft / "orchestray-raft.db") in reply["Message"]
    assert node.get("leader-check")[0] == 404
    assert node.stop() == 0

    shutil.rmtree(raft)
    node.start()
    setup.leader()
    wait_until(lambda: rules() == ["prefer", "must_not"], 30, rules)
    assert node.stop() == 0

    shutil.rmtree(raft)
    for part in node.folder.glob("orchestray.db*"):
        if part.is_file():
            part.unlink()
    shutil.copy(backup, node.database)
    node.start()
    setup.leader()
    wait_until(lambda: rules() == ["prefer", "neutral"], 30, rules)
