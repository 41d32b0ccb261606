"""A cluster with the replication accounts of an InnoDB ReplicaSet. MySQL Shell itself is not installed."""

import pytest

from tests.support.changes.dba_actions import execute
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long

WARNING = "MySQL Router would keep sending writes"


def test_check_the_rehearsal_and_a_takeover_warn_about_mysql_router(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        master, replica = cluster.servers
        user = f"mysql_innodb_rs_{replica.variable('server_id')}"
        master.execute(
            f"CREATE USER {user} IDENTIFIED BY 'shell'", f"GRANT REPLICATION SLAVE ON *.* TO {user}"
        )
        change = f"CHANGE REPLICATION SOURCE TO SOURCE_USER = '{user}', SOURCE_PASSWORD = 'shell'"
        execute(replica, "STOP REPLICA", change, "START REPLICA")
        cluster.start_node().wait_settled()

        assert WARNING in str(cluster.rehearsal(master))
        assert WARNING in " ".join(orchestray("check", "--config", str(cluster.node.config)).stdout.split())
        takeover = cluster.client("graceful-master-takeover-auto", "-i", master.key, "--dry-run")
        assert WARNING in takeover.stdout + takeover.stderr
