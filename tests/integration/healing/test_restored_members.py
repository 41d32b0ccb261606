"""Restores and reinstalls after which the topology looks healthy, or the wrong server looks like a master."""

import subprocess

import pytest

from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    follow,
    is_writable,
    reinstall,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    stays_read_only,
    take_over,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED

pytestmark = pytest.mark.long


def test_an_empty_source_of_a_restored_master_is_not_proposed_as_master_or_donor(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        rows = commit(old)
        back_up_servers(cluster, [new])
        cluster.start_node(**UNMANAGED).await_record()
        take_over(cluster, old, new)
        with cluster.node_down():
            new.kill()
            reinstall(cluster, old, server_binary)
            restore(new)
            new.start()
        advice = wait_for_finding(cluster, old, f"which its replica {new.key} has")
        assert "set-writeable" not in advice
        assert (
            "overrides the write gate"
            in run_command(cluster, "set-writeable", "-i", old.key, "--dry-run").stdout
        )
        assert cluster.client("rebuild", "-i", new.key, "--confirm").returncode

        run_advised_command(cluster, advice, "reset-replica")
        run_advised_command(cluster, wait_for_finding(cluster, new, "set-writeable"), "set-writeable")
        assert is_writable(new) and not is_writable(old) and rows_of(new) == rows


def test_a_split_off_source_of_a_restored_master_stays_read_only(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, new, replica = cluster.servers
        back_up_servers(cluster, [new])
        cluster.start_node(InstancePollSeconds=1).wait_settled()
        take_over(cluster, old, new)
        cluster.wait_settled()
        for command in ("reset-replica", "forget", "discover", "set-writeable"):
            run_command(cluster, command, "-i", old.key)
        cluster.until(lambda: "last seen writable" in cluster.client("cluster-record", "-i", old.key).stdout)
        rows = commit(new)
        cluster.until(lambda: rows_of(replica) == rows)
        old.restart()
        run_command(cluster, "begin-downtime", "-i", new.key, "-r", "restore")
        new.stop()
        restore(new, keeps_uuid=False)
        new.start()
        cluster.until(lambda: cluster.source_of(new) == old.port)
        run_command(cluster, "discover", "-i", new.key)
        run_command(cluster, "end-downtime", "-i", new.key)
        assert stays_read_only(old)

        run_advised_command(cluster, wait_for_finding(cluster, old, "stays read-only"), "reset-replica")
        run_advised_command(cluster, wait_for_finding(cluster, replica, "-c set-writeable"), "set-writeable")
        assert is_writable(replica) and rows_of(replica) == rows


def test_a_restored_former_master_that_would_skip_its_own_transactions_needs_a_rebuild(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        old, new = cluster.servers
        back_up_servers(cluster, [old])
        cluster.start_node(**UNMANAGED).await_record()
        rows = commit(old)
        take_over(cluster, old, new)
        old.kill()
        restore(old, keeps_uuid=False)
        old.start()
        assert "-c rejoin" not in wait_for_finding(cluster, new, "would skip")
        assert "would skip" in cluster.client("rejoin", "-i", old.key).stderr

        follow(cluster, old, new)
        later = commit(new)
        cluster.until(lambda: rows_of(old) == later)
        advice = wait_for_finding(cluster, old, "its own server_id")
        assert "its own server_id" in str(cluster.rehearsal(new))
        cluster.supervise(old)
        run_advised_command(cluster, advice, "rebuild")
        cluster.node.wait_for_log(f"rebuild of {old.key} done", 180)
        new.kill()
        assert rows_of(cluster.master([old])) == rows | later


def test_a_writable_replica_that_has_skipped_its_own_transactions_is_not_promoted(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        back_up_servers(cluster, [old])
        cluster.start_node(**UNMANAGED).await_record()
        commit(old)
        take_over(cluster, old, new)
        old.kill()
        restore(old, keeps_uuid=False)
        old.start()
        if cluster.is_mariadb:
            old.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
        follow(cluster, old, new)
        commit(new)
        wait_for_finding(cluster, old, "its own server_id")
        old.execute("SET GLOBAL read_only = 0")
        wait_for_finding(cluster, old, "is writable")
        new.kill()
        cluster.until(lambda: "its own server_id" in str(cluster.node.api("audit-recovery")))


def test_an_empty_root_is_not_made_writable_at_its_first_discovery(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        root, replica = cluster.servers
        rows = commit(root, 30)
        cluster.synchronise()
        reinstall(cluster, root, server_binary)
        seeds = [str(replica.key)]
        cluster.start_node(**UNMANAGED, RecoverNonWriteableMaster=True, DiscoverySeeds=seeds, waits=False)

        advice = wait_for_finding(cluster, root, f"which its replica {replica.key} has")

        assert stays_read_only(root)
        run_advised_command(cluster, advice, "reset-replica")
        run_command(cluster, "set-writeable", "-i", replica.key)
        assert rows | commit(replica) == rows_of(replica)


def test_a_restored_server_that_was_the_master_before_discovery_is_reported(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        old, new = cluster.servers
        back_up_servers(cluster, [old])
        commit(old, 20)
        cluster.synchronise()
        old.stop()
        detach(new)
        new.execute("SET GLOBAL read_only = 0")
        restore(old)
        old.start()
        follow(cluster, old, new)
        cluster.start_node(**UNMANAGED, DiscoverySeeds=[str(new.key)])

        wait_for_finding(cluster, old, "which it skips")
        new.kill()
        assert stays_read_only(old)


def test_a_former_master_that_was_loaded_from_a_dump_can_be_promoted(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        old, new = cluster.servers
        rows = commit(old, 50)
        cluster.start_node(**UNMANAGED).await_record()
        take_over(cluster, old, new)
        rows |= commit(new)
        reinstall(cluster, old, mariadbd)
        login = "--no-defaults --user=root --socket"
        dump = f"mariadb-dump {login}={new.socket_path} --master-data --gtid --databases app"
        subprocess.run(["sh", "-c", f"{dump} | mariadb {login}={old.socket_path}"], check=True, timeout=60)
        follow(cluster, old, new)
        wait_for_finding(cluster, old, "run RESET MASTER there")

        old.execute("RESET MASTER")

        cluster.until(lambda: cluster.rehearsal(new)["SuccessorKey"]["Port"] == old.port)
        new.kill()
        assert rows == rows_of(cluster.master())


@pytest.mark.parametrize(
    ("flavour", "command"), [("mysqld", "rejoin"), ("mariadbd", "rejoin"), ("mysqld", "rebuild")]
)
def test_a_rejoin_or_rebuild_removes_the_channel_that_the_successor_has_kept(request, flavour, command):
    with self_healing_cluster(request.getfixturevalue(flavour), 1) as cluster:
        old, new = cluster.servers
        commit(old)
        cluster.synchronise()
        cluster.start_node(**UNMANAGED).await_record()
        old.kill()
        cluster.node.wait_for_log("promoted .* in place", 30)
        account = cluster.topology.accounts.replication
        channel = {"host": old.host, "port": old.port, "user": account.user, "password": account.password}
        new.execute(new.flavour.change_source.format(**channel))  # as if it had hung before the reset
        old.start()

        advice = wait_for_finding(cluster, old, "-c rejoin")
        run_command(cluster, "begin-maintenance", "-i", new.key, "--reason", "backup", "--owner", "dba")
        assert "is in maintenance" in cluster.client(command, "-i", old.key, "--dry-run").stderr
        run_command(cluster, "end-maintenance", "-i", new.key)
        assert (
            "remove the stopped channel" in run_command(cluster, command, "-i", old.key, "--dry-run").stdout
        )

        if command == "rejoin":
            run_advised_command(cluster, advice, "rejoin")
        else:
            cluster.supervise(old)
            run_command(cluster, "rebuild", "-i", old.key, "--confirm")
            cluster.node.wait_for_log(f"rebuild of {old.key} (done|was not done)", 120)

        assert cluster.source_of(old) == new.port
        assert not new.query(new.flavour.to_dialect("SHOW REPLICA STATUS"))
