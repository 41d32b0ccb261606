"""DurabilityPolicy on real servers, under a real node with the default poll interval."""

import json
import re
import time

import pytest

from tests.support.changes.dba_actions import execute
from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.promises import check_speed
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.paths import ROOT

pytestmark = pytest.mark.long


def test_semi_sync_settings_are_applied_restored_and_otherwise_left_alone(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, first, second, delayed = cluster.servers
        delay = (
            "CHANGE MASTER TO MASTER_DELAY"
            if cluster.is_mariadb
            else "CHANGE REPLICATION SOURCE TO SOURCE_DELAY"
        )
        delayed.execute(
            "STOP REPLICA",
            f"{delay} = 1",
            f"SET GLOBAL rpl_semi_sync_{cluster.replica}_enabled = 1",
            "START REPLICA",
        )
        cluster.write()
        cluster.start_node().wait_settled({first, second})
        for server in cluster.servers:
            start_general_log(server)
        time.sleep(6)  # more than a poll interval
        assert [line for server in cluster.servers for line in general_log(server, "orchestray term")] == []

        first.options |= {
            f"rpl-semi-sync-{cluster.source}-enabled": "ON",
            f"rpl-semi-sync-{cluster.source}-timeout": "4294967295",
        }
        first.restart()
        cluster.until(lambda: not cluster.is_semi_sync_source(first))
        cluster.wait_settled({first, second})

        cluster.node.api("disable-global-recoveries")
        master.execute(f"SET GLOBAL rpl_semi_sync_{cluster.source}_enabled = 0")
        cluster.until(lambda: "UnprotectedMaster" in cluster.findings(master))
        time.sleep(2)
        assert not cluster.is_semi_sync_source(master)
        cluster.node.api("enable-global-recoveries")
        cluster.wait_settled({first, second})

        assert cluster.client("graceful-master-takeover", "-i", master.key, "-d", second.key).returncode == 0
        assert cluster.wait_settled({master, first}) is second
        assert cluster.client("relocate", "-i", first.key, "-d", master.key).returncode == 0
        cluster.wait_settled({master})
        cluster.assert_no_data_loss()


def test_a_restarted_master_is_made_writable_but_read_only_set_by_a_dba_is_kept(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        for replica in cluster.topology.replicas:
            retry = "CHANGE MASTER TO MASTER" if cluster.is_mariadb else "CHANGE REPLICATION SOURCE TO SOURCE"
            replica.execute("STOP REPLICA", f"{retry}_CONNECT_RETRY = 60", "START REPLICA")
        master = cluster.start_node(RecoverMasterClusterFilters=[]).wait_settled()
        cluster.write()
        master.kill()
        master.start()
        cluster.wait_for_write()
        assert (
            cluster.is_semi_sync_source(master)
            and master.status(f"Rpl_semi_sync_{cluster.source}_no_tx") == "0"
        )
        cluster.wait_settled()
        master.execute("SET GLOBAL read_only = 1", f"SET GLOBAL rpl_semi_sync_{cluster.source}_enabled = 0")
        assert cluster.writers.are_blocked_for(4)
        master.execute("SET GLOBAL read_only = 0")
        cluster.assert_no_data_loss()


@pytest.mark.alone
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_pair_continues_without_its_replica_and_is_protected_again(server_binary, fault):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        survival = {str(master.key): "automatic-failover", str(replica.key): "writes-continue"}
        cluster.until(lambda: cluster.survival(master) == survival)  # once the reconnected replica is polled
        cluster.write()
        getattr(replica, fault)()
        print(f"alone after {(seconds := cluster.wait_for_write()):.1f} s")
        check_speed(seconds, 5, cluster.diagnostics)
        cluster.until(lambda: "UnprotectedMaster" in cluster.findings(master))
        replica.start() if fault == "kill" else replica.resume()
        cluster.wait_settled()
        assert cluster.operations("restore-protection")
        cluster.assert_no_data_loss()


def test_an_unprotected_master_is_not_replaced_even_by_the_next_leader(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        cluster.write()
        replica.kill()
        cluster.wait_for_write()
        cluster.node.stop()
        master.kill()
        replica.start()
        cluster.node.start().wait_for_log("was unprotected", 30)
        assert replica.variable("read_only") == "1"
        master.start()
        cluster.wait_for_write()
        assert cluster.wait_settled() is master
        cluster.assert_no_data_loss()


def test_a_pair_blocks_writes_by_default_until_its_replica_returns(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node().wait_settled()
        assert set(cluster.survival(master).values()) == {"needs-human"}
        cluster.write(timeout=40)
        replica.kill()
        assert cluster.writers.are_blocked_for(6)
        replica.start()
        cluster.wait_for_write()
        cluster.wait_settled()
        cluster.assert_no_data_loss()


def test_the_survivor_of_a_pair_takes_writes_alone_and_the_old_master_rejoins(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        cluster.write()
        cluster.crash_with_unreplicated_commit(master)
        check_speed(cluster.wait_for_write(), 3)
        cluster.supervise()
        assert cluster.wait_settled() is replica
        cluster.assert_no_data_loss()


def test_the_blocked_survivor_of_a_pair_is_the_donor_and_commits_again(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node().wait_settled()
        cluster.write(timeout=60)
        cluster.crash_with_unreplicated_commit(master)
        cluster.until(lambda: "semi-sync ACK" in str(replica.query("SHOW PROCESSLIST")))
        cluster.supervise()
        assert cluster.wait_settled(seconds=60) is replica
        assert cluster.operations("hold-writes")
        cluster.wait_for_write()
        cluster.assert_no_data_loss()


def test_a_replica_and_a_master_that_died_in_turn_both_rejoin(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, lost, *others = cluster.servers
        cluster.start_node(RejoinPolicy="auto").wait_settled()
        cluster.write()
        lost.kill()
        cluster.node.wait_for_log("no longer blocks failover", 20)
        cluster.writers.stop()
        master.kill()
        new = cluster.master(others)
        lost.start()
        cluster.until(lambda: cluster.source_of(lost) == new.port)
        master.start()
        cluster.wait_settled()
        cluster.until(lambda: not cluster.node.api("downtimed"))
        cluster.assert_no_data_loss()


def test_failover_is_refused_if_the_master_and_a_semi_sync_replica_die_together(server_binary):
    with self_healing_cluster(server_binary, 2) as cluster:
        master, dead, left = cluster.servers
        cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        dead.signal_kill()
        master.kill()
        cluster.node.wait_for_log(f"{dead.key} may have the only copy")
        assert left.variable("read_only") == "1"


@pytest.mark.parametrize(
    ("zones", "lost_before", "last"),
    [("abc", "", "block"), ("aabbcc", "", "block"), ("aabbcc", "c", "block"), ("aabb", "", "continue")],
)
def test_cross_zone_policy_survives_the_loss_of_a_zone(server_binary, zones, lost_before, last):
    """If the zone `lost_before` goes down first, only the master dies. Otherwise the master's whole zone
    does.
    """
    with self_healing_cluster(server_binary, len(zones) - 1) as cluster:
        zone = dict(zip(cluster.servers, zones, strict=True))
        cluster.start_node(
            DurabilityPolicy="cross-zone", OnLastReplicaLost=last, **cluster.assign_zones(zones)
        )
        master = cluster.wait_settled(server for server in zone if zone[server] != "a")
        assert cluster.survival(master)["a"] == "automatic-failover"
        cluster.write()
        for server in (gone := [server for server in zone if zone[server] == lost_before]):
            server.kill()
        for server in gone:
            cluster.node.wait_for_log(f"{server.key} is down, but other replicas have its commits", 20)
        for server in reversed([master] if gone else [server for server in zone if zone[server] == "a"]):
            server.kill()
        check_speed(cluster.wait_for_write(), 6, cluster.diagnostics)
        new = cluster.master()
        remote = {server for server in cluster.running if zone[server] != zone[new]}
        cluster.wait_settled(remote or set(cluster.running) - {new})
        cluster.assert_no_data_loss()


def test_the_semi_sync_wait_count_follows_the_number_of_running_replicas(mysqld):
    count = "rpl_semi_sync_source_wait_for_replica_count"
    with self_healing_cluster(mysqld, 3, options={count: "2"}) as cluster:
        master, dead, *left = cluster.servers
        cluster.start_node().wait_settled()
        cluster.until(lambda: cluster.rehearsal(master)["Durability"]["WaitCount"] == 2)
        cluster.write()
        dead.kill()
        master.kill()
        cluster.wait_for_write()
        new = cluster.master(left)
        assert new.variable(count) == "1"
        dead.start()
        cluster.until(lambda: new.variable(count) == "2")
        dead.kill()
        check_speed(cluster.wait_for_write(), 5)
        assert cluster.is_semi_sync_source(new)
        cluster.assert_no_data_loss()


@pytest.mark.parametrize("why", ["no replica outside data center a", "lacks the semi-sync plugins"])
def test_an_unsatisfiable_policy_is_reported_and_does_not_block_writes(mysqld, why):
    with self_healing_cluster(
        mysqld, 1, options={"plugin-load-add": ""} if "plugins" in why else {}
    ) as cluster:
        cluster.start_node(DurabilityPolicy="cross-zone", **cluster.assign_zones("aa"))
        cluster.node.wait_for_log(f"DurabilityPolicyNotMet.*{why}", 20)
        cluster.write()


def _receive_without_acknowledging(cluster, replica):
    def reconnect(semi_sync):
        enable = f"SET GLOBAL rpl_semi_sync_replica_enabled = {semi_sync}"
        execute(replica, enable, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")

    reconnect(0)
    cluster.until(lambda: cluster.writers.are_blocked_for(1))
    reconnect(1)
    assert cluster.writers.are_blocked_for(2)


def test_commits_that_a_replica_received_without_acknowledging_them_are_released(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node().wait_settled()
        cluster.write(timeout=60)
        with cluster.node_down():
            _receive_without_acknowledging(cluster, replica)
        cluster.wait_for_write(30)
        assert cluster.wait_settled() is master
        cluster.assert_no_data_loss()


def test_without_a_policy_a_finding_names_the_command_that_releases_stuck_commits(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(StuckCommitSeconds=2).wait_settled()
        cluster.reload(DurabilityPolicy="unmanaged")
        cluster.write(timeout=90)
        _receive_without_acknowledging(cluster, replica)
        advice = f"briefly commit unprotected: `orchestray -c disable-semi-sync-master -i {master.key}`"
        cluster.until(lambda: advice in cluster.findings(master))
        assert cluster.client("disable-semi-sync-master", "-i", master.key).returncode == 0
        cluster.wait_for_write()
        assert cluster.client("enable-semi-sync-master", "-i", master.key).returncode == 0
        cluster.wait_for_write()
        cluster.assert_no_data_loss()


def test_the_advised_command_unblocks_a_replica_with_source_side_semi_sync(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        _, replica = cluster.servers
        cluster.synchronise()
        replica.execute(
            "SET GLOBAL rpl_semi_sync_master_timeout = 4294967295, GLOBAL rpl_semi_sync_master_enabled = 1"
        )
        cluster.write()
        cluster.start_node(DurabilityPolicy="unmanaged")
        cluster.until(lambda: f"-c disable-semi-sync-master -i {replica.key}" in cluster.findings(replica))
        assert cluster.client("disable-semi-sync-master", "-i", replica.key).returncode == 0
        cluster.assert_no_data_loss()


def test_the_recommended_setup_works_as_documented(server_binary):
    """All servers restart with the documented option file, and nothing else is configured."""
    page = (ROOT / "docs/start/servers.md").read_text(encoding="utf-8")
    with self_healing_cluster(server_binary) as cluster:
        section = "mariadbd" if cluster.is_mariadb else "mysqld"
        lines = re.search(rf"\[{section}\]\n((?: {{4}}.*\n)+)", page)[1]
        documented = {
            name.replace("_", "-"): value.strip('"') for name, value in re.findall(r"(\S+) = (.*)", lines)
        }
        for server in cluster.servers:
            server.options = dict(documented)
            server.restart()
        keys = re.search(r' {7}"DurabilityPolicy.*\n(?: {7}".*\n)+', page)[0]
        cluster.start_node(**json.loads(f"{{{keys}}}"))
        assert "-c set-writeable -i MASTER" in page
        assert cluster.client("set-writeable", "-i", cluster.servers[0].key).returncode == 0
        old = cluster.wait_settled()
        cluster.write()
        cluster.supervise()
        with cluster.kept_down(old):
            old.signal_kill()
            cluster.wait_for_write()
        assert cluster.wait_settled() is not old
        cluster.assert_no_data_loss()


def test_restart_replica_reconnects_a_waiting_replica_and_keeps_its_relay_log(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.synchronise()
        delay = "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600, SOURCE_CONNECT_RETRY = 3600"
        execute(replica, "STOP REPLICA", delay, "START REPLICA")
        cluster.start_node(waits=False, DurabilityPolicy="unmanaged", RecoverMasterClusterFilters=[])
        master.execute("INSERT INTO app.written VALUES (424242, 0)")

        def has_received():
            logs = replica.data_directory.rglob("*relay*.0*")
            return any((424242).to_bytes(8, "little") in log.read_bytes() for log in logs)

        cluster.until(has_received)
        master.kill()
        cluster.until(lambda: not cluster.source_of(replica))
        cluster.client("restart-replica", "-i", replica.key)  # too early: the master is still down
        assert has_received()
        master.start()
        assert cluster.client("restart-replica", "-i", replica.key).returncode == 0
        cluster.until(lambda: cluster.source_of(replica))


def test_a_replica_that_was_restarting_when_its_master_died_is_promoted(mariadbd):
    """The replica is back while the sessions that were opened in advance still hold its connection error."""
    with self_healing_cluster(mariadbd, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(InstancePollSeconds=1).wait_settled()
        replica.stop()
        cluster.node.wait_for_log(f"{replica.key}: connection refused")
        cluster.until(lambda: master.status("Rpl_semi_sync_master_clients") == "0")
        master.kill()
        replica.start()
        assert cluster.master([replica]) is replica
