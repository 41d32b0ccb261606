"""A failure whose recovery is held back, in a setup where a majority of raft members confirms it."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.changes.dba_actions import is_writable
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]


def test_the_detection_hook_runs_once_for_a_failure_that_was_first_blocked(mariadb_stage, tmp_path):
    noted = tmp_path / "noted"
    topology = mariadb_stage.topology(TopologySpec(replicas=3, semi_sync="lossless"))
    with ExitStack() as cleanup:
        hook = f"echo {{failureType}} {{failedPort}} >>{noted}"
        setup = RaftNodes(
            tmp_path, topology, cleanup, RecoveryPeriodBlockSeconds=3600, OnFailureDetectionProcesses=[hook]
        )
        setup.start()
        leader, first = setup.leader(), topology.master

        def wait_for_recoveries(count):
            wait_until(lambda: sum(run["IsSuccessful"] for run in leader.api("audit-recovery")) == count, 20)

        first.kill()
        wait_for_recoveries(1)
        (second,) = filter(is_writable, topology.replicas)
        second.kill()
        wait_until(
            lambda: "is blocked until" in leader.log_text and str(second.port) in noted.read_text(), 20
        )
        leader.api(f"ack-recovery/instance/127.0.0.1/{first.port}?comment=reviewed")
        leader.api(f"ack-recovery/instance/127.0.0.1/{second.port}?comment=reviewed")
        wait_for_recoveries(2)
        wait_until(lambda: len(leader.api("audit-failure-detection")) >= 2)
        assert len(leader.api("audit-failure-detection")) == 2
        assert noted.read_text().splitlines() == [f"DeadMaster {first.port}", f"DeadMaster {second.port}"]
