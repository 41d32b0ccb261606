"""Replicas that cannot log in again once their IO threads have stopped, under a durability policy."""

import re
import time

import pytest

from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long


def shown(cluster):
    return " ".join(orchestray("show", str(cluster.servers[0].key), "-U", cluster.node.url).stdout.split())


def replicating(cluster):
    return [replica for replica in cluster.topology.replicas if cluster.source_of(replica)]


def set_password(cluster, password):
    user = cluster.topology.accounts.replication.user
    cluster.topology.master.execute(f"ALTER USER {user} IDENTIFIED BY '{password}'")
    cluster.synchronise()


def store_password(cluster, replica, password):
    change = "CHANGE MASTER TO MASTER" if cluster.is_mariadb else "CHANGE REPLICATION SOURCE TO SOURCE"
    replica.execute("STOP REPLICA", f"{change}_PASSWORD = '{password}'", "START REPLICA")


def test_a_login_that_is_not_stored_is_reported_and_never_lost(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        master, first, second = cluster.servers
        account = cluster.topology.accounts.replication
        for replica, forgotten in ((first, "SOURCE_USER = '', "), (second, "")):
            replica.execute(
                "STOP REPLICA",
                f"CHANGE REPLICATION SOURCE TO {forgotten}SOURCE_PASSWORD = ''",
                f"START REPLICA USER = '{account.user}' PASSWORD = '{account.password}'",
            )
        cluster.start_node()
        cluster.until(lambda: shown(cluster).count("LoginNotStoredStructureWarning") == 2)
        for refused in (
            cluster.client("relocate", "-i", first.key, "-d", second.key),
            cluster.client("graceful-master-takeover", "-i", master.key, "-d", second.key),
            orchestray(
                "rolling-restart",
                str(master.key),
                "--command",
                "true {host}",
                "--dry-run",
                "-U",
                cluster.node.url,
            ),
        ):
            assert refused.returncode and "store the login" in refused.stderr, refused.stderr
        master.pause()  # long enough for a witness test
        time.sleep(6)
        master.resume()
        cluster.write()
        time.sleep(6)  # more than a poll interval
        assert replicating(cluster) == [first, second] and not cluster.operations("add-semi-sync-replica")

        for replica in (first, second):
            found = re.search(
                f"store the login on {replica.key}: (.*? START REPLICA IO_THREAD)", shown(cluster)
            )
            replica.execute(*found[1].replace("'PASSWORD'", f"'{account.password}'").split("; "))
        assert cluster.wait_settled(seconds=30) is master
        cluster.until(lambda: "LoginNotStored" not in shown(cluster))


def test_an_account_without_a_password_is_managed(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        set_password(cluster, "")
        store_password(cluster, cluster.servers[1], "")
        cluster.start_node().wait_settled(seconds=40)
        assert "LoginNotStored" not in shown(cluster)


def test_optional_restarts_wait_after_one_has_failed_until_it_is_repaired_or_cleared(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        replicas = cluster.topology.replicas
        set_password(cluster, "changed")
        cluster.start_node()

        def broken_after_a_poll(count):
            cluster.until(lambda: len(replicating(cluster)) <= len(replicas) - count)
            cluster.until(lambda: "RestartsHeldBackStructureWarning" in shown(cluster))
            time.sleep(6)
            broken = [replica for replica in replicas if not cluster.source_of(replica)]
            assert len(broken) == count, cluster.diagnostics()
            return broken

        (first,) = broken_after_a_poll(1)
        cluster.node.stop()
        cluster.node.start()
        assert broken_after_a_poll(1) == [first]

        command = re.search("orchestray -c (untag .*? did-not-reconnect)", shown(cluster))[1]
        assert cluster.client(*command.split()).returncode == 0
        broken = broken_after_a_poll(2)

        (last,) = replicating(cluster)
        for replica in (last, *broken):
            store_password(cluster, replica, "changed")
        cluster.wait_settled(seconds=40)
        cluster.until(lambda: not cluster.client("tagged", "-t", "did-not-reconnect").stdout.strip())
