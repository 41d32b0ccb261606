"""Failovers and takeovers of a master that replicates from a server outside its cluster."""

import json
import re
import time

import pytest

from tests.support.changes.dba_actions import (
    commit,
    execute,
    is_writable,
    run_advised_command,
    run_command,
    stays_read_only,
    wait_for_finding,
)
from tests.support.changes.external_source import PASSWORD, with_external_source
from tests.support.hosts.promises import check_speed

pytestmark = pytest.mark.long


def wait_for_server_with_channel(cluster, source, among):
    def has_running_channel(server):
        return (source.status_on(server) or {}).get("Replica_IO_Running") == "Yes"

    (server,) = cluster.until(lambda: list(filter(has_running_channel, among)))
    status = source.status_on(server)
    assert (status["Connect_Retry"], status["Replicate_Wild_Ignore_Table"]) == (7, "outside.skipped%")
    assert status.get("Channel_Name", status.get("Connection_name")) == source.channel
    return server


@pytest.mark.parametrize("channel", ["", pytest.param("migration", marks=pytest.mark.long)])
def test_the_channel_follows_the_master_through_a_takeover_and_a_failover(server_binary, channel):
    with with_external_source(server_binary, channel=channel) as (cluster, source):
        first, second, third = cluster.servers
        cluster.start_node(**source.settings).wait_settled()
        cluster.write()
        with source.busy():
            assert not run_command(
                cluster, "graceful-master-takeover", "-i", first.key, "-d", second.key
            ).stderr
            assert (
                wait_for_server_with_channel(cluster, source, cluster.servers)
                is cluster.wait_settled()
                is second
            )
            second.kill()
            assert wait_for_server_with_channel(cluster, source, [first, third]) is cluster.master()
            cluster.wait_for_write()
        source.await_equal_checksums()
        cluster.assert_no_data_loss()
        assert "ErrantGTID" not in cluster.node.log_text and PASSWORD not in cluster.node.log_text


def test_a_takeover_does_not_wait_for_the_rest_of_a_partly_received_transaction(mysqld):
    with with_external_source(mysqld, replicas=1, channel="migration") as (cluster, source):
        first, second = cluster.servers
        cluster.start_node(**source.settings).wait_settled()
        source.server.execute("CREATE TABLE outside.large (text TEXT)")
        # The IO thread stops at the large row, as it can at any point when a takeover stops it.
        first.execute("STOP REPLICA", "SET GLOBAL replica_max_allowed_packet = 4096", "START REPLICA")
        source.server.execute(
            "BEGIN",
            "INSERT INTO outside.fed VALUES (-1)",
            "INSERT INTO outside.large VALUES (REPEAT('x', 60000))",
            "COMMIT",
        )
        cluster.until(lambda: source.status_on(first)["Last_IO_Errno"])
        first.execute("SET GLOBAL replica_max_allowed_packet = DEFAULT")

        run_command(cluster, "graceful-master-takeover-auto", "-i", first.key, "-d", second.key)

        assert cluster.wait_settled(seconds=15) is second and source.status_on(first) is None
        second.execute("START REPLICA FOR CHANNEL 'migration'")
        source.await_equal_checksums()


def test_twenty_failovers_under_load_lose_and_duplicate_no_transaction(server_binary):
    with with_external_source(server_binary) as (cluster, source):
        cluster.start_node(**source.settings).supervise()
        cluster.wait_settled()
        cluster.write(count=None)  # a client that tries the servers in turn would add its own delay
        seconds = []
        with source.busy():
            for _ in range(20):
                master = cluster.wait_settled()
                with cluster.kept_down(master):
                    killed_at = time.monotonic()
                    master.kill()
                    cluster.wait_for_write()
                writes = cluster.writers.acknowledged
                resumed_at = min(at for _, port, at in writes if at > killed_at and port != master.port)
                seconds.append(round(resumed_at - killed_at, 3))
            assert cluster.wait_settled() is wait_for_server_with_channel(cluster, source, cluster.servers)
        source.await_equal_checksums()
        cluster.assert_no_data_loss()
        print("seconds until the next write:", sorted(seconds))
        check_speed(max(seconds), 0.5)


def test_findings_name_the_missing_filter_setting_and_then_the_missing_credentials(server_binary):
    with with_external_source(server_binary) as (cluster, source):
        master, *replicas = cluster.servers
        cluster.start_node(waits=False, InstancePollSeconds=1, DurabilityPolicy="unmanaged")
        assert "set-read-only" not in wait_for_finding(cluster, master, "ExternalSourceFilters")
        reasons = " ".join(
            why for entry in cluster.node.api("replication-analysis") for why in entry["Reasons"]
        )
        cluster.reload(ExternalSourceFilters=json.loads(re.search(r'Filters": (\[.*?\])', reasons)[1]))
        wait_for_finding(cluster, master, "MySQLTopologyCredentialsByHost")
        cluster.reload(**source.settings)
        cluster.until(lambda: "ExternalSource" not in cluster.findings(master))
        master.kill()
        assert wait_for_server_with_channel(cluster, source, replicas) is cluster.master()


def test_a_takeover_that_is_rolled_back_restores_the_channel(server_binary):
    with with_external_source(server_binary) as (cluster, source):
        master, candidate, _ = cluster.servers
        cluster.start_node(**source.settings).wait_settled()
        # The preflight check does not notice this, so the takeover fails only when it moves a replica.
        user = cluster.topology.accounts.replication.user
        candidate.execute(
            "SET GLOBAL read_only = 0",
            "SET sql_log_bin = 0",
            f"ALTER USER {user} WITH MAX_CONNECTIONS_PER_HOUR 1",
            "SET GLOBAL read_only = 1",
        )
        refusal = cluster.client("graceful-master-takeover", "-i", master.key, "-d", candidate.key).stderr
        assert "cannot replicate from" in refusal
        assert wait_for_server_with_channel(cluster, source, cluster.servers) is master and is_writable(
            master
        )
        source.write()
        source.await_equal_checksums()


def test_a_standby_stays_read_only_until_it_is_promoted(server_binary):
    with with_external_source(server_binary) as (cluster, source):
        first, second, third = cluster.servers
        first.execute("SET GLOBAL read_only = 1")
        cluster.start_node(**source.settings, RecoverNonWriteableMaster=True)
        with source.busy():
            assert stays_read_only(first) and "set-writeable" not in cluster.findings(first)
            run_command(cluster, "graceful-master-takeover", "-i", first.key, "-d", second.key)
            assert wait_for_server_with_channel(
                cluster, source, cluster.servers
            ) is second and stays_read_only(second)
            second.kill()
            master = wait_for_server_with_channel(cluster, source, [first, third])
            cluster.supervise(second)
            cluster.until(lambda: cluster.source_of(second) == master.port, 120)
            assert not any(map(is_writable, cluster.servers)) and not source.status_on(second)
            assert "still takes writes" in cluster.client("promote-standby", "-i", master.key).stderr

        execute(master, "STOP REPLICA IO_THREAD")
        source.write()
        source.server.execute("SET GLOBAL read_only = 1")
        assert "has not received" in cluster.client("promote-standby", "-i", master.key, "--dry-run").stderr
        execute(master, "START REPLICA IO_THREAD")
        run_advised_command(
            cluster, cluster.client("promote-standby", "-i", second.key).stderr, "promote-standby"
        )
        assert is_writable(master) and not source.status_on(master)
        source.await_equal_checksums()
        assert cluster.wait_settled() is master and commit(master)


@pytest.mark.parametrize("is_source_dead", [True, False])
def test_a_standby_is_promoted_if_its_source_is_dead_or_by_force(server_binary, is_source_dead):
    with with_external_source(server_binary, 1) as (cluster, source):
        master = cluster.servers[0]
        master.execute("SET GLOBAL read_only = 1")
        cluster.start_node(**source.settings)
        cluster.until(lambda: cluster.rehearsal(master).get("ClusterId"))
        if is_source_dead:
            source.server.execute("SET sql_log_bin = 0", "ALTER USER feed IDENTIFIED BY 'changed'")
            assert "may be up and writable" in cluster.client("promote-standby", "-i", master.key).stderr
            source.server.kill()
            assert (
                "it is unknown which"
                in run_command(cluster, "promote-standby", "-i", master.key, "--dry-run").stdout
            )
            run_command(cluster, "promote-standby", "-i", master.key)
        else:
            run_advised_command(
                cluster, cluster.client("promote-standby", "-i", master.key).stderr, "promote-standby"
            )
            assert is_writable(source.server)
        assert is_writable(master) and not source.status_on(master)


@pytest.mark.parametrize("is_planned", [True, False])
def test_a_domain_that_was_loaded_from_a_dump_is_not_applied_again(mariadbd, is_planned):
    with with_external_source(mariadbd) as (cluster, source):
        master, *replicas = cluster.servers
        row = "INSERT INTO outside.fed VALUES (-1)"
        master.execute("STOP SLAVE", row)
        source.server.execute("SET gtid_domain_id = 6", row)
        dumped = f"6-{source.server.port}-1"
        master.execute(f"SET GLOBAL gtid_slave_pos = CONCAT(@@gtid_binlog_pos, ',{dumped}')", "START SLAVE")
        cluster.start_node(**source.settings).wait_settled()
        if is_planned:
            run_command(cluster, "graceful-master-takeover-auto", "-i", master.key, "-d", replicas[0].key)
        else:
            master.kill()
        wait_for_server_with_channel(cluster, source, replicas)
        source.write()
        source.await_equal_checksums()


def test_a_standby_is_not_promoted_while_its_source_replicates(server_binary):
    with with_external_source(server_binary, 1) as (cluster, source):
        master, outside = cluster.servers[0], source.server
        master.execute("SET GLOBAL read_only = 1")
        change = outside.flavour.change_source.format(
            host=master.host, port=master.port, user="none", password="x"
        )
        grant = "GRANT REPLICATION CLIENT ON *.* TO feed"
        outside.execute(
            "SET sql_log_bin = 0", grant, change, outside.flavour.start_replica, "SET GLOBAL read_only = 1"
        )
        cluster.start_node(**source.settings)
        cluster.until(lambda: cluster.rehearsal(master).get("ClusterId"))
        assert "is a replica" in cluster.client("promote-standby", "-i", master.key).stderr
        if not cluster.is_mariadb:
            outside.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL gtid_mode = ON_PERMISSIVE")
            assert "does not use GTIDs" in cluster.client("promote-standby", "-i", master.key).stderr
        assert not is_writable(master)


def test_the_channel_does_not_block_a_rebuild_from_a_master_without_replicas(server_binary):
    with with_external_source(server_binary, 1) as (cluster, source):
        old, new = cluster.servers
        cluster.start_node(**source.settings).wait_settled()
        cluster.write(timeout=60)
        with source.busy(pause=0.2):
            cluster.crash_with_unreplicated_commit(old)
            cluster.until(lambda: "semi-sync ACK" in str(new.query("SHOW PROCESSLIST")))
            cluster.supervise()
            cluster.node.wait_for_log("cannot rejoin automatically|rebuild of", 60)
            cluster.client("rebuild", "-i", old.key, "--confirm")
            cluster.until(lambda: cluster.source_of(old), 90)
            assert cluster.wait_settled() is new and cluster.operations("hold-writes")
        source.await_equal_checksums()
        cluster.assert_no_data_loss()


def test_the_channel_does_not_wait_for_semi_sync_while_writes_are_held(server_binary):
    with with_external_source(server_binary, 1) as (cluster, source):
        old, new = cluster.servers
        cluster.start_node(**source.settings, PreRebuildProcesses=["sleep 100"]).wait_settled()
        cluster.write(timeout=60)
        with source.busy(pause=0.2):
            cluster.crash_with_unreplicated_commit(old)
            wait_for_server_with_channel(cluster, source, [new])
            cluster.supervise()
            cluster.node.wait_for_log("hold-writes of .* done", 60)
            execute(new, "SET GLOBAL rpl_semi_sync_source_enabled = 1")  # as if the hold had missed it
            # If the hold did miss it, the log already has an earlier repair.
            cluster.until(lambda: not cluster.is_semi_sync_source(new), 20)
            cluster.node.wait_for_log(f"unblock-replica of {new.key} done", 20)
        assert not cluster.is_semi_sync_source(new) and not is_writable(new)


def watched_standby(cluster, source):
    master = cluster.servers[0]
    master.execute("SET GLOBAL read_only = 1")
    cluster.start_node(**source.settings)
    cluster.until(lambda: cluster.rehearsal(master).get("Durability", {}).get("Protection") == "protected")
    return master


@pytest.mark.parametrize("is_delayed", [True, False])
def test_a_standby_keeps_its_relay_log_through_refusals_and_the_suggested_commands(server_binary, is_delayed):
    with with_external_source(server_binary, 1) as (cluster, source):
        master = watched_standby(cluster, source)
        delay = "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "START REPLICA"
        execute(master, *(delay if is_delayed else ["STOP REPLICA SQL_THREAD"]))
        for _ in range(20):
            source.write()
        (log,) = source.server.query("SHOW BINARY LOGS")[-1:]
        cluster.until(lambda: source.status_on(master)["Read_Source_Log_Pos"] == log["File_size"])
        source.server.kill()
        cluster.until(lambda: source.status_on(master)["Replica_IO_Running"] != "Yes")

        for command in ("reset-replica", "graceful-master-takeover-auto"):
            assert "is not applied" in cluster.client(command, "-i", master.key).stderr
        refusal = cluster.client("promote-standby", "-i", master.key).stderr
        if stop := re.search("run only (.+) there", refusal):
            master.execute(stop[1])
            refusal = cluster.client("promote-standby", "-i", master.key).stderr
        master.execute(*re.search("keep the relay log: (.+); to promote", refusal)[1].split("; "))
        run_command(cluster, "promote-standby", "-i", master.key)

        assert len(master.query("SELECT id FROM outside.fed")) == 21


def test_a_standby_keeps_applying_when_its_only_replica_restarts(server_binary):
    with with_external_source(server_binary, 1) as (cluster, source):
        master = watched_standby(cluster, source)
        with source.busy(pause=0.1):
            cluster.servers[1].kill()
            cluster.servers[1].start()
            cluster.node.wait_for_log("restore-protection", 40)
        source.await_equal_checksums()
        assert cluster.is_semi_sync_source(master) and not is_writable(master)


@pytest.mark.parametrize("is_standby", [True, False])
def test_the_old_master_of_a_pair_rejoins_although_it_has_fetched_more(server_binary, is_standby):
    with with_external_source(server_binary, 1) as (cluster, source):
        new = cluster.servers[1]
        old = (
            watched_standby(cluster, source)
            if is_standby
            else cluster.start_node(**source.settings).wait_settled()
        )
        with source.busy(pause=0.1):
            old.kill()
            wait_for_server_with_channel(cluster, source, [new])
            cluster.supervise(old, delay=3)
            cluster.until(lambda: cluster.source_of(old) == new.port, 90)
        source.await_equal_checksums()
        cluster.until(lambda: cluster.is_semi_sync_source(new) and is_writable(new) != is_standby)


def test_an_old_standby_keeps_a_relay_log_that_no_other_server_has(server_binary, tmp_path):
    with with_external_source(server_binary) as (cluster, source):
        old, *replicas = cluster.servers
        old.execute("SET GLOBAL read_only = 1")
        execute(old, "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "START REPLICA")
        cluster.start_node(**source.settings, SavedTransactionsDirectory=str(tmp_path))
        cluster.until(lambda: cluster.rehearsal(old).get("Durability", {}).get("Protection") == "protected")
        source.write()
        log = source.server.query("SHOW BINARY LOGS")[-1]
        cluster.until(lambda: source.status_on(old)["Read_Source_Log_Pos"] == log["File_size"])
        source.server.kill()
        old.pause()
        cluster.node.wait_for_log("promoted .* in place of", 30)
        old.resume()
        cluster.node.wait_for_log(
            f"{old.key} cannot rejoin automatically.*relay log.*has not received it", 30
        )
        assert source.status_on(old)["Read_Source_Log_Pos"] == log["File_size"]
        assert not any(cluster.source_of(old) == replica.port for replica in replicas)


def test_promoting_an_unprotected_standby_warns(server_binary):
    with with_external_source(server_binary, 1) as (cluster, source):
        master, replica = cluster.servers
        master.execute("SET GLOBAL read_only = 1")
        cluster.start_node(**source.settings).until(lambda: cluster.is_semi_sync_source(master))
        replica.stop()
        cluster.until(lambda: not cluster.is_semi_sync_source(master))
        source.server.kill()
        done = run_command(cluster, "promote-standby", "-i", master.key)
        assert "commits without semi-sync" in done.stdout + done.stderr


def test_the_channel_survives_a_successor_that_dies_before_the_channel_is_attached(server_binary):
    with with_external_source(server_binary) as (cluster, source):
        old = cluster.start_node(**source.settings).wait_settled()
        with cluster.journal_fails_at("attach-external", "intent"):
            old.kill()
            second = cluster.master()
            (third,) = set(cluster.running) - {second}
            cluster.until(lambda: cluster.source_of(third) == second.port)
            execute(second, "STOP REPLICA", "RESET REPLICA ALL")  # the first half of the interrupted step
            cluster.node.api(f"discover/{second.host}/{second.port}")
            assert not source.status_on(second)
            second.kill()
        assert wait_for_server_with_channel(cluster, source, [third]) is cluster.master()
