"""The last release monitors a real cluster, and this version fails it over from that release's store."""

import os

import pytest

from services.version import VERSION
from tests.support.changes.dba_actions import commit, is_writable, rows_of, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray
from tests.support.nodes.releases import check_out_last_release

pytestmark = pytest.mark.long

SETTINGS = {"InstancePollSeconds": 1, "RejoinPolicy": "none", "ProbeActorsMax": 1}


@pytest.mark.essential_cases("mariadb")
def test_a_master_that_dies_during_the_upgrade_is_replaced(server_binary, tmp_path):
    older = {"PYTHONPATH": str(check_out_last_release(tmp_path))}
    version = orchestray("--version", environment=os.environ | older).stdout
    assert version and VERSION not in version, "PYTHONPATH does not select the release"
    with self_healing_cluster(server_binary, 3) as cluster:
        first = cluster.servers[0]
        node = cluster.start_node(environment=older, **SETTINGS).node
        cluster.wait_settled()
        first.kill()
        second = cluster.master()
        cluster.until(lambda: any(entry["IsSuccessful"] for entry in node.api("audit-recovery")))
        cluster.wait_settled(set(cluster.running) - {second})
        rows = commit(second)
        cluster.synchronise()
        node.stop()
        second.kill()
        cluster.start_node(folder=node.folder, **SETTINGS)
        assert rows <= rows_of(cluster.master())
        older_recovery = next(
            entry for entry in reversed(cluster.node.api("audit-recovery")) if entry["IsSuccessful"]
        )
        explained = run_command(cluster, "explain", "--uid", older_recovery["UID"]).stdout
        assert f"{second.key} was promoted" in explained
        assert "Decision: promote" in explained
        first.start()
        first.execute("SET GLOBAL read_only = 0")
        cluster.until(lambda: not is_writable(first))
