"""Many clusters fail at the same time. Each is recovered once, or reported once if that is impossible."""

from __future__ import annotations

import time
from collections import Counter
from pathlib import Path

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.hosts.promises import Promise
from tests.support.nodes.many_clusters import ManyClusters, many_clusters
from tests.support.waiting import wait_until

_TWO_REPLICAS = TopologySpec(replicas=2, semi_sync="lossless")
_QUIET_SECONDS = 12.0

# Beside other tests, the Leader can stall until its sessions or its lease expire. It then repeats a recovery.
pytestmark = pytest.mark.alone


@pytest.mark.essential_cases("a few")
@pytest.mark.parametrize(
    ("number", "limit_seconds"),
    [
        pytest.param(4, 10.0, id="a few", marks=pytest.mark.long),
        pytest.param(20, 5.0, id="twenty", marks=pytest.mark.long),
    ],
)
def test_masters_that_die_together_are_all_replaced(
    number: int, limit_seconds: float, mariadbd: Mysqld
) -> None:
    """A cluster whose servers all hang does not delay the others."""
    with many_clusters(mariadbd, [_TWO_REPLICAS] * (number + 1)) as many:
        *dying, hanging = many.topologies
        for server in hanging.servers:
            server.pause()
        promise = Promise(limit_seconds)
        many.kill_together([topology.master for topology in dying])
        left = list(dying)

        def replaced() -> bool:
            """Check one cluster at a time, to leave CPU time for the node."""
            while left and many.writable([left[-1]])[0]:
                left.pop()
            return not left

        promise.wait_for(replaced, lambda: many.node.log_text)
        print(f"{number} masters replaced in {promise.elapsed:.2f} s")
        once_each = Counter(topology.master.port for topology in dying)
        assert many.started() == once_each, _recovery_lines(many)
        wait_until(lambda: many.ended() == once_each, 30, lambda: _recovery_lines(many))
        assert all(len(writable) == 1 for writable in many.writable(dying))


@pytest.mark.essential
def test_after_a_data_center_loss_each_cluster_is_recovered_or_reported_once(
    mariadbd: Mysqld, tmp_path: Path
) -> None:
    noted = tmp_path / "noted"
    hooks = {
        name: [f"echo '{name} {{failureType}} {{failedPort}}' >>{noted}"]
        for name in (
            "OnFailureDetectionProcesses",
            "PostFailoverProcesses",
            "PostUnsuccessfulFailoverProcesses",
        )
    }
    without_semi_sync = TopologySpec(replicas=2)
    specs = [without_semi_sync, _TWO_REPLICAS, without_semi_sync, TopologySpec(replicas=0), without_semi_sync]
    with many_clusters(mariadbd, specs, **hooks, AheadReplicaWaitSeconds=1) as many:
        elsewhere, in_doubt, lost, alone, other = many.topologies
        earlier = len(many.node.log_text.splitlines())
        many.kill_together(
            [
                *elsewhere.servers[:2],  # a replica is in another data center
                *in_doubt.servers[:2],  # likewise, but the dead replica may have acknowledged more
                *lost.servers,
                alone.master,
            ]
        )
        wait_until(lambda: many.writable([elsewhere])[0], 30, lambda: many.node.log_text)
        time.sleep(_QUIET_SECONDS)  # attempts are repeated after 1, 2, 4 s, if anything has changed
        before = _reported_lines(many, noted, earlier)
        assert [line for line, count in before.items() if count > 1] == [], many.node.log_text
        assert set(noted.read_text().splitlines()) == {
            f"OnFailureDetectionProcesses DeadMasterAndSomeReplicas {elsewhere.master.port}",
            f"PostFailoverProcesses DeadMasterAndSomeReplicas {elsewhere.master.port}",
            f"OnFailureDetectionProcesses DeadMasterAndSomeReplicas {in_doubt.master.port}",
            f"PostUnsuccessfulFailoverProcesses DeadMasterAndSomeReplicas {in_doubt.master.port}",
            f"OnFailureDetectionProcesses DeadMasterAndReplicas {lost.master.port}",
        }
        assert many.ended() == Counter([elsewhere.master.port, in_doubt.master.port])
        time.sleep(_QUIET_SECONDS)
        assert _reported_lines(many, noted, earlier) == before
        assert many.writable([elsewhere, in_doubt, other]) == [[elsewhere.replicas[1]], [], [other.master]]


def _recovery_lines(many: ManyClusters) -> str:
    kinds = ("recovery ", "blocked ", "leader ")
    return "\n".join(line for line in many.node.log_text.splitlines() if line[9:].startswith(kinds))


def _reported_lines(many: ManyClusters, noted: Path, earlier: int) -> Counter[str]:
    """Count the log lines after the ``earlier`` ones about the failures, and the lines that hooks wrote.

    Checks of surviving servers are left out: on a busy machine, one can time out and then succeed again.
    """
    lines = (line[9:] for line in many.node.log_text.splitlines()[earlier:])
    servers = (server for topology in many.topologies for server in topology.servers)
    checks = [f"check      {server.key}" for server in servers if not server.is_running]
    kinds = (*checks, "analysis ", "recovery ", "blocked ", "deposed ")
    return Counter(line for line in lines if line.startswith(kinds)) + Counter(noted.read_text().splitlines())
