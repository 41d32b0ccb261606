"""A password that is rotated in its file while the node runs."""

from __future__ import annotations

import pytest

from tests.support.changes.healing import self_healing_cluster

long = pytest.mark.long
UNMANAGED = {"InstancePollSeconds": 1, "DurabilityPolicy": "unmanaged"}


def warnings(cluster):
    return " ".join(cluster.node.api("health")["Warnings"])


@long
def test_a_rotated_password_is_noticed_and_its_file_is_read_again(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        account, file = cluster.topology.accounts.orchestray, tmp_path / "topology.cnf"
        file.write_text(f"[client]\npassword = {account.password}\n")
        by_host = {f":{server.port}$": {"File": str(file)} for server in cluster.servers}
        cluster.start_node(**UNMANAGED, MySQLTopologyPassword="wrong", MySQLTopologyCredentialsByHost=by_host)
        master.execute(f"ALTER USER {account.user} IDENTIFIED BY 'rotated-secret'")
        cluster.until(lambda: "no longer logs in" in warnings(cluster), 30)

        file.write_text("[client]\n")
        cluster.until(lambda: "previous credentials stay in use" in warnings(cluster))
        file.write_text(f"[client]\npassword = {account.password}\nloose-second-password = rotated-secret\n")
        cluster.until(lambda: "only the second password" in warnings(cluster), 40)
        master.kill()
        assert cluster.master(replicas)
        assert "rotated-secret" not in cluster.node.log_text
