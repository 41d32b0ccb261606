"""Binary log readers do not hide replicas, are not listed as servers, and do not block a change of master."""

import json
from contextlib import ExitStack, contextmanager

import pytest

from services.sandbox.accounts import Account
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.registered_reader import binlog_reader
from tests.support.nodes.node import orchestray

CDC = Account("cdc", "pw")
pytestmark = pytest.mark.long


@contextmanager
def cluster_without_report_host(server_binary):
    with self_healing_cluster(
        server_binary, options={"report-host": "", "skip-name-resolve": "ON"}
    ) as cluster:
        cluster.topology.master.execute(
            "CREATE USER cdc IDENTIFIED BY 'pw'", "GRANT REPLICATION SLAVE ON *.* TO cdc"
        )
        cluster.synchronise()
        yield cluster


@contextmanager
def readers_on(source):
    kinds = (
        {},
        {"name": "search.invalid"},
        {"name": "connect.invalid", "port": 3306},
        {"name": "canal.invalid", "port": 3306, "has_uuid": True},
        {"name": "", "port": 1},
        {"name": source.host, "port": 1, "has_uuid": True},
    )
    with ExitStack() as stack:
        for number, kind in enumerate(kinds, 31):
            stack.enter_context(
                binlog_reader(source, CDC, origin=f"127.0.0.{number}", server_id=number, **kind)
            )
        yield


def run_check_command(cluster, tmp_path):
    file = tmp_path / "check.json"
    file.write_text(
        json.dumps(cluster.settings(BackendDB="sqlite", SQLite3DataFile=str(tmp_path / "unused.db")))
    )
    (report,) = json.loads(orchestray("check", "--config", str(file), "--json").stdout)["Clusters"]
    return report


def test_readers_are_not_listed_and_do_not_block_takeover_or_failover(server_binary, tmp_path):
    with cluster_without_report_host(server_binary) as cluster:
        first, second, _ = cluster.servers
        with readers_on(first), readers_on(second):
            report = run_check_command(cluster, tmp_path)
            assert (report["CountInstances"], report["PlanLimit"]) == (3, "")
            assert ".invalid" not in str(report["Problems"])
            assert "connect.invalid:3306" in str(report["Notes"])

            cluster.start_node().wait_settled()
            cluster.until(lambda: len(cluster.node.instances()) == 3 and not cluster.node.api("problems"))
            done = cluster.client("graceful-master-takeover-auto", "-i", first.key, "-d", second.key)
            assert done.returncode == 0, done.stderr
            assert cluster.wait_settled() is second
            second.kill()
            cluster.master()
            cluster.until(lambda: cluster.node.api("audit-recovery")[0]["IsSuccessful"])
            assert not cluster.node.api("audit-recovery")[0]["LostReplicas"]
            assert len(cluster.node.instances()) == 3


def test_an_unreachable_replica_is_reported_beside_readers(server_binary, tmp_path):
    with cluster_without_report_host(server_binary) as cluster:
        master, _, hidden = cluster.servers
        hidden.options = {**hidden.options, "report-host": "replica.invalid"}
        hidden.restart()
        cluster.until(lambda: cluster.source_of(hidden))
        with readers_on(master):
            report = run_check_command(cluster, tmp_path)
        assert f"replica.invalid:{hidden.port} has a name that does not resolve" in str(report["Problems"])
        assert report["PlanLimit"]
