"""The write gate, while a DBA restores, resets, promotes and restarts servers under a real node."""

import re
import time
from contextlib import contextmanager
from functools import partial

import pytest

from tests.support.changes.dba_actions import (
    WATCH_SECONDS,
    back_up_servers,
    commit,
    detach,
    follow,
    is_writable,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    stays_read_only,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long


def test_an_intermediate_master_whose_channel_is_reset_stays_read_only(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, first, middle, leaf = cluster.servers
        follow(cluster, leaf, middle)
        cluster.start_node(RecoverNonWriteableMaster=True).wait_settled({first, middle})
        detach(middle)
        cluster.until(lambda: "was a replica" in cluster.findings(middle))
        cluster.node.stop()
        middle.restart()
        cluster.node.start()
        assert stays_read_only(middle) and is_writable(master)


@contextmanager
def pair_without_its_replica(server_binary):
    """Detach the only replica under load. On MariaDB, the waiting commits then block the master's polls."""
    with self_healing_cluster(server_binary, 1) as cluster:
        replica = cluster.servers[1]
        cluster.supervise(replica)
        cluster.start_node().wait_settled()
        cluster.write()
        replica.execute(replica.flavour.to_dialect("STOP REPLICA IO_THREAD"))
        detach(replica)
        yield cluster
        cluster.wait_for_write(40)
        cluster.wait_settled()
        cluster.assert_no_data_loss()


def test_the_suggested_command_rejoins_the_detached_replica_of_a_pair(server_binary):
    with pair_without_its_replica(server_binary) as cluster:
        master, replica = cluster.servers
        show = partial(orchestray, "show", str(master.key), "-U", cluster.node.url)
        cluster.until(lambda: "Writes blocked" in show().stdout)
        shown = cluster.until(lambda: "has no source" in (text := show().stdout) and text)
        assert f"orchestray -c rejoin -i {replica.key}" in shown, shown
        run_command(cluster, "rejoin", "-i", replica.key)


@pytest.mark.parametrize("command", ["rejoin", "rebuild --confirm"])
def test_a_detached_replica_can_return_before_the_node_has_noticed_the_waiting_commits(
    server_binary, command
):
    with pair_without_its_replica(server_binary) as cluster:
        run_command(cluster, *command.split(), "-i", cluster.servers[1].key)


@pytest.mark.parametrize("switch", ["recoveries", "global-recoveries"])
def test_a_refused_command_says_why_and_leaves_the_waiting_commits_alone(mariadbd, switch):
    with pair_without_its_replica(mariadbd) as cluster:
        master, replica = cluster.servers
        cluster.until(lambda: "MasterWithStuckCommits" in cluster.findings(master))
        assert cluster.client("rebuild", "--confirm", "-i", master.key).returncode == 1
        assert is_writable(master)
        scope = ("-i", master.key, "-r", "work") if switch == "recoveries" else ()
        run_command(cluster, f"disable-{switch}", *scope)
        refusal = cluster.client("rejoin", "-i", replica.key).stderr
        assert "while recoveries are disabled" in refusal
        assert is_writable(master)
        run_command(cluster, *re.search(f"`orchestray -c (enable-{switch}[^`]*)`", refusal)[1].split())
        run_command(cluster, "rejoin", "-i", replica.key)


def test_a_standby_stays_read_only_through_a_failover_until_it_is_made_writable(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        cluster.synchronise()
        master.restart()
        cluster.start_node()
        assert stays_read_only(master)
        master.kill()
        (recovery,) = cluster.until(
            lambda: [entry for entry in cluster.node.api("audit-recovery") if entry["IsSuccessful"]]
        )
        (successor,) = (replica for replica in replicas if replica.port == recovery["SuccessorKey"]["Port"])
        assert stays_read_only(successor)
        assert "overrides" not in run_command(cluster, "set-writeable", "-i", successor.key).stderr
        assert cluster.wait_settled(set(replicas) - {successor}) is successor


def test_a_successor_that_was_left_writable_in_a_standby_is_set_read_only(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.synchronise()
        master.restart()
        replica.execute("SET GLOBAL read_only = 0")
        cluster.start_node(DurabilityPolicy="unmanaged")
        master.kill()
        cluster.until(lambda: any(entry["IsSuccessful"] for entry in cluster.node.api("audit-recovery")))
        assert stays_read_only(replica)
        run_advised_command(cluster, wait_for_finding(cluster, replica, "set-writeable"), "set-writeable")
        assert is_writable(replica)


@pytest.mark.essential_cases("mariadb")
def test_the_old_master_stays_read_only_after_a_manual_promotion(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, promoted, other = cluster.servers
        cluster.start_node().wait_settled()
        cluster.node.stop()
        master.kill()
        other.kill()
        detach(promoted)
        promoted.execute("SET GLOBAL read_only = 0")
        rows = commit(promoted)
        master.start()
        other.start()
        cluster.until(lambda: cluster.source_of(other))
        cluster.node.start()
        cluster.until(
            lambda: f"follow-promotion -i {master.key} -d {promoted.key}" in cluster.findings(master)
        )
        assert stays_read_only(master)
        run_command(cluster, "follow-promotion", "-i", master.key, "-d", promoted.key)
        assert cluster.wait_settled(seconds=90) is promoted
        cluster.until(lambda: rows <= rows_of(master))


@pytest.mark.parametrize("keeps_uuid", [True, False], ids=["snapshot", "backup"])
def test_a_master_that_returns_from_a_backup_is_replaced(server_binary, keeps_uuid):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        for replica in replicas:
            replica.options["sync-relay-log"] = "1"
        back_up_servers(cluster, [master])
        cluster.start_node(RecoverNonWriteableMaster=True, RejoinPolicy="none").wait_settled()
        rows = commit(master)
        run_command(cluster, "begin-downtime", "-i", master.key, "-r", "disk")
        master.stop()
        restore(master, keeps_uuid=keeps_uuid)
        master.start()
        cluster.until(lambda: "has lost data" in cluster.findings(master))
        run_command(cluster, "end-downtime", "-i", master.key)
        successor = cluster.master(replicas)
        assert (
            rows <= rows_of(successor) and cluster.is_semi_sync_source(successor) and not is_writable(master)
        )


def test_a_master_that_was_restored_while_no_node_ran_is_replaced(server_binary):
    with self_healing_cluster(server_binary, semi_sync=False) as cluster:
        master, *replicas = cluster.servers
        back_up_servers(cluster, [master])
        cluster.start_node(DurabilityPolicy="unmanaged", RejoinPolicy="none", RecoverNonWriteableMaster=True)
        cluster.await_record()
        cluster.node.stop()
        rows = commit(master)
        cluster.synchronise()
        master.stop()
        restore(master)
        master.start()
        cluster.node.start()
        assert rows <= rows_of(cluster.master(replicas)) and not is_writable(master)


def test_a_master_is_replaced_as_usual_after_a_restore_of_all_servers(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        back_up_servers(cluster, cluster.servers)
        cluster.start_node().wait_settled()
        commit(master)
        cluster.node.api(f"refresh/{master.host}/{master.port}")  # the record holds what a poll has seen
        run_command(cluster, "begin-downtime", "-i", master.key, "-r", "restore")
        for server in cluster.servers:
            server.stop()
        for server in cluster.servers:
            restore(server, keeps_uuid=False)
            server.start()
        run_command(cluster, "end-downtime", "-i", master.key)
        cluster.until(lambda: f"set-writeable -i {master.key}" in cluster.findings(master))
        assert stays_read_only(master) and not any(map(is_writable, replicas))
        assert "identity and data" in run_command(cluster, "set-writeable", "-i", master.key).stderr
        cluster.write()
        cluster.wait_settled()
        cluster.until(lambda: cluster.rehearsal(master).get("SuccessorKey"))
        master.kill()
        cluster.wait_for_write()
        cluster.assert_no_data_loss()


def test_a_master_is_replaced_as_usual_after_a_manual_switchover(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, new, other = cluster.servers
        cluster.start_node().wait_settled()
        cluster.node.api(f"set-cluster-alias/{old.key}?alias=shop")
        detach(new)  # first, so that the node sees it as a separate cluster
        cluster.until(lambda: len(cluster.node.api("clusters")) == 2)
        time.sleep(WATCH_SECONDS)
        old.execute("SET GLOBAL read_only = 1", f"SET GLOBAL rpl_semi_sync_{cluster.source}_enabled = 0")
        new.execute("SET GLOBAL read_only = 0")
        for server in (old, other):
            follow(cluster, server, new)
        assert cluster.wait_settled() is new
        assert cluster.until(lambda: cluster.node.try_api("master/shop", 5))["Key"]["Port"] == new.port
        cluster.write()
        new.kill()
        cluster.wait_for_write()
        cluster.assert_no_data_loss()


def test_a_replica_that_was_split_off_blocks_a_failover_for_a_minute(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, split, *others = cluster.servers
        cluster.start_node().wait_settled()
        detach(split)
        split.execute("SET GLOBAL read_only = 0")
        cluster.until(lambda: "does not replicate from" in cluster.rehearsal(master)["Summary"])
        cluster.until(lambda: "does not replicate from" not in cluster.rehearsal(master)["Summary"], 90)
        master.kill()
        commit(cluster.master(others))


def test_after_a_power_cut_failover_waits_for_the_master_that_has_the_unsynced_writes(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        cluster.start_node().wait_settled()
        cluster.node.stop()
        logs = [max(replica.data_directory.glob("relay.0*")) for replica in replicas]
        synced = [file.stat().st_size for file in logs]
        for replica in replicas:
            replica.execute(replica.flavour.to_dialect("STOP REPLICA SQL_THREAD"))
        rows = commit(master)
        for server in cluster.servers:
            server.kill()
        for replica, file, size in zip(replicas, logs, synced, strict=True):
            with file.open("r+b") as log:
                log.truncate(size)
            replica.start()
        cluster.node.start()
        cluster.node.wait_for_log("relay log", 60)
        assert not any(map(is_writable, replicas))
        master.start()
        cluster.until(lambda: any(map(is_writable, cluster.servers)), 60)
        assert rows <= rows_of(cluster.master())


@pytest.mark.parametrize("pause", ["switch", "downtime"])
def test_a_rolling_restart_with_recoveries_paused_keeps_writes_and_semi_sync(server_binary, pause):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        cluster.start_node().wait_settled()
        cluster.write()
        if pause == "switch":
            run_command(cluster, "disable-recoveries", "-i", master.key, "-r", "upgrade")
        for server in cluster.servers if pause == "downtime" else ():
            run_command(cluster, "begin-downtime", "-i", server.key, "-r", "upgrade")
        for replica in replicas:
            replica.restart()
            cluster.until(lambda replica=replica: replica in cluster.semi_sync_replicas())
        cluster.wait_for_write()
        master.restart()
        cluster.until(lambda: cluster.is_semi_sync_source(master), 90)
        assert stays_read_only(master)
        run_command(cluster, "set-writeable", "-i", master.key)
        cluster.wait_for_write()
        assert master.status(f"Rpl_semi_sync_{cluster.source}_no_tx") == "0"
        cluster.assert_no_data_loss()
