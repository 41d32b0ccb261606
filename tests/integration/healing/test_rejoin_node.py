"""A running node reports a deposed master in its API, and the advised command makes it rejoin."""

from __future__ import annotations

from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_routes import run_client
from tests.support.nodes.node import key_of, run_watched_cluster
from tests.support.waiting import wait_until


@pytest.mark.long
def test_the_analysis_names_a_rejoin_command_that_works(mysqld: Mysqld) -> None:
    spec = TopologySpec(replicas=2, semi_sync="lossless")
    with run_watched_cluster(mysqld, spec, RejoinPolicy="report", InstancePollSeconds=1) as watched:
        node, topology = watched.node, watched.topology
        old = topology.master
        node.wait_settled(old, topology.replicas)
        old.kill()

        def writable() -> list[MySQLServer]:
            return [replica for replica in topology.replicas if replica.variable("read_only") == "0"]

        (new,) = wait_until(writable, 30, lambda: node.log_text)
        old.start()

        def reasons() -> list[str]:
            found: list[dict[str, Any]] = node.api("replication-analysis") or []
            of_old = (entry for entry in found if key_of(entry["AnalyzedInstanceKey"]) == str(old.key))
            return [text for entry in of_old for text in entry["Reasons"] if "-c rejoin" in text]

        (reason,) = wait_until(reasons, 30, lambda: node.log_text)
        assert f"`orchestray -c rejoin -i {old.key}` makes it a replica of {new.key}" in reason
        shown = run_client(watched, "rejoin", "-i", str(old.key), "--dry-run")
        assert f"replicate from {new.key}" in str(shown)
        assert old.query("SHOW REPLICA STATUS") == []
        done = run_client(watched, "rejoin", "-i", str(old.key))
        assert f"{old.key}<{new.key}" in str(done)
        wait_until(lambda: replicates_from(old, new))
        node.wait_for_log(f"{old.key} replicates from {new.key} and is read-only: it is no longer deposed")
        wait_until(lambda: not reasons())
