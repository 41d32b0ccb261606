"""After a failover, a DBA replaces the old master's data with a current copy and runs ``rejoin``."""

import shutil

import pytest

from tests.support.changes.dba_actions import commit, execute, rows_of, run_advised_command, wait_for_finding
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


@pytest.mark.parametrize("keeps_logs", [True, False], ids=["snapshot", "backup without binary logs"])
def test_a_reseeded_old_master_rejoins_on_request(server_binary, keeps_logs):
    with self_healing_cluster(server_binary) as cluster:
        old, *replicas = cluster.servers
        cluster.start_node(RejoinPolicy="auto").wait_settled()
        cluster.crash_with_unreplicated_commit(old)
        master = cluster.master(replicas)
        (donor,) = set(replicas) - {master}
        old.start()
        wait_for_finding(cluster, old, "lacks")
        rows = commit(master)
        cluster.until(lambda: rows <= rows_of(donor))
        old.stop()
        donor.stop()
        shutil.rmtree(old.data_directory)
        shutil.copytree(donor.data_directory, old.data_directory, ignore=shutil.ignore_patterns("auto.cnf"))
        donor.start()
        old.options |= {"skip-networking": None, old.flavour.to_dialect("skip-replica-start"): None}
        old.start()
        execute(old, "RESET REPLICA ALL")
        if not keeps_logs:
            discard_binary_logs(old)
        del old.options["skip-networking"]
        old.restart()

        run_advised_command(cluster, wait_for_finding(cluster, old, "if that copy is complete"), "rejoin")
        cluster.wait_settled()
        rows |= commit(master)
        cluster.until(lambda: rows_of(old) == rows_of(master) >= rows)


@pytest.mark.parametrize("has_new_writes", [True, False], ids=["busy cluster", "idle cluster"])
def test_an_old_master_with_only_the_gtids_of_a_dump_does_not_rejoin_automatically(mysqld, has_new_writes):
    with self_healing_cluster(mysqld) as cluster:
        old, *replicas = cluster.servers
        cluster.start_node(RejoinPolicy="auto").wait_settled()
        cluster.crash_with_unreplicated_commit(old)
        master = cluster.master(replicas)
        old.start()
        wait_for_finding(cluster, old, "lacks")
        if has_new_writes:
            commit(master)
        old.execute(
            "SET GLOBAL super_read_only = OFF",
            "RESET BINARY LOGS AND GTIDS",
            f"SET GLOBAL gtid_purged = '{master.variable('gtid_executed')}'",
        )
        wait_for_finding(cluster, old, "if that copy is complete")
        cluster.until(lambda: any("if that copy is" in row["Message"] for row in cluster.node.api("audit")))
        assert not old.query("SHOW REPLICA STATUS")


def discard_binary_logs(server):
    if server.flavour.name == "mariadb":
        server.execute("RESET MASTER")
    else:
        executed = server.variable("gtid_executed")
        server.execute("RESET BINARY LOGS AND GTIDS", f"SET GLOBAL gtid_purged = '{executed}'")
