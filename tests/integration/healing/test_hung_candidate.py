"""A candidate hangs after it was made writable, and returns after the failover was forced."""

import pytest

from tests.support.changes.dba_actions import commit, is_writable, rows_of, run_advised_command, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.paths import ROOT

pytestmark = pytest.mark.long


@pytest.mark.parametrize("policy", ["lossless", "unmanaged"])
def test_a_hung_candidate_is_fenced_and_rejoins_when_it_resumes(server_binary, tmp_path, policy):
    flag = tmp_path / "hold"
    hold = {"PYTHONPATH": str(ROOT / "tests/support/changes/hold_at_open"), "HOLD_AT_OPEN": str(flag)}
    with self_healing_cluster(server_binary, 3) as cluster:
        old, hung, *others = cluster.servers
        cluster.start_node(environment=hold, InstancePollSeconds=1, DurabilityPolicy=policy)
        if policy != "unmanaged":
            cluster.wait_settled()
        cluster.await_record(*cluster.servers)
        run_command(cluster, "register-candidate", "-i", hung.key, "--promotion-rule", "prefer")
        rows = commit(old)
        cluster.synchronise()
        flag.touch()
        old.kill()
        cluster.until(flag.with_suffix(".reached").exists)
        assert is_writable(hung)
        hung.pause()
        flag.unlink()
        advice = cluster.node.wait_for_log("if its host is down.*", 40)[0]
        run_advised_command(cluster, advice, "force-master-failover")
        new = cluster.master(others)
        rows |= commit(new)

        hung.resume()

        cluster.until(lambda: not is_writable(hung), 10)
        cluster.until(lambda: cluster.source_of(hung) == new.port and rows_of(hung) == rows, 60)
        cluster.node.wait_for_log(f"{hung.key} replicates from .* no longer deposed", 30)
        assert cluster.master() is new
