"""Refusals, upgrades and interruptions of a rolling restart, on real servers."""

import re
import signal

import pytest

from services.sandbox.binaries import find_mysqld
from tests.chaos.actor_helpers import kill
from tests.integration.routine.routine_jobs import (
    SETTINGS,
    UNMANAGED,
    RunningJob,
    restart_all,
    rolling_restart,
    starts_of,
)
from tests.support.changes.dba_actions import execute, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.servers import connect

pytestmark = pytest.mark.long


def refusal(cluster, *options, command=None):
    done = rolling_restart(cluster, *options, command=command)
    assert done.returncode == 1 and "nothing was done" in done.stderr, (done.stdout, done.stderr)
    return done.stderr


def downtimed(cluster):
    return cluster.node.api("downtimed")


@pytest.mark.essential_cases("mariadb")
def test_it_refuses_before_it_restarts_anything(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, first, second = cluster.servers
        cluster.start_node(**SETTINGS).wait_settled()
        before = starts_of(cluster.servers)
        plan = restart_all(cluster, "--dry-run", "--switch-back")
        assert plan.index("take over, to") < plan.index(f"restart {master.key}") < plan.index("back to")
        assert "needs {port}" in refusal(cluster, command="ssh {host} reboot")
        assert "needs {host}" in refusal(cluster, command="systemctl restart mysql")
        for begin, end, words in (
            (("begin-downtime", "-r", "backup"), "end-downtime", "is downtimed until"),
            (("begin-maintenance", "-r", "disks"), "end-maintenance", "is in maintenance"),
            (("stop-replica",), "start-replica", "does not replicate"),
        ):
            run_command(cluster, *begin, "-i", first.key)
            assert f"{first.key} {words}" in refusal(cluster)
            run_command(cluster, end, "-i", first.key)
        run_command(cluster, "delay-replication", "-i", second.key, "-S", "3600")
        cluster.wait_settled({first})
        assert "commits wait for a semi-sync replica" in refusal(cluster)
        cluster.reload(OnLastReplicaLost="continue")
        plan = restart_all(cluster, "--dry-run")
        assert f"skip {second.key}: it is delayed" in plan and "without semi-sync and automatic" in plan
        run_command(cluster, "disable-recoveries", "-a", "shop", "-r", "works")
        assert "DurabilityPolicy is paused" in refusal(cluster)
        assert starts_of(cluster.servers) == before


@pytest.mark.essential_cases("mariadb")
def test_a_rolling_restart_and_a_retirement_are_completed(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        cluster.start_node(**SETTINGS | UNMANAGED).await_record()
        cluster.write(1, pause=0.1)
        cluster.supervise(delay=0.1)
        before = starts_of(cluster.servers)
        restart_all(cluster)
        assert set(before).isdisjoint(starts_of(cluster.servers))
        assert cluster.master() is new and cluster.source_of(old) == new.port
        cluster.assert_no_data_loss()
        run_command(cluster, "retire", "-i", old.key)
        assert str(old.key) not in cluster.node.instances() and not downtimed(cluster)
        assert old.variable("read_only") == "1" and not old.query("SHOW REPLICA STATUS")


def test_a_failed_command_and_a_server_that_does_not_restart_stop_it(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master = cluster.start_node(**SETTINGS).wait_settled()
        for command, words in (
            ("exit 7 # {port}", "exited with status 7"),
            ("true {port}", "has not restarted, although the command succeeded"),
            ("sleep 60 # {port}", "was terminated after 6 s"),
        ):
            done = rolling_restart(cluster, "--timeout", "6", command=command)
            assert done.returncode == 1 and words in done.stderr, done.stderr
            assert f"{master.key}: master, not restarted" in done.stderr and "--since" in done.stderr
            assert not downtimed(cluster)
        done = rolling_restart(cluster, "--timeout", "8")  # nothing starts the server again
        assert "has not returned" in done.stderr and "is unreachable" in done.stderr, done.stderr
        assert len(cluster.running) == 2 and not downtimed(cluster) and cluster.master() is master


def test_a_pair_that_may_continue_is_restarted_and_switched_back(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master = cluster.start_node(**SETTINGS, OnLastReplicaLost="continue").wait_settled()
        cluster.write()
        before = starts_of(cluster.servers)
        cluster.supervise()
        assert "in a pair, no server can replace the master" in restart_all(cluster, "--switch-back")
        assert set(before).isdisjoint(starts_of(cluster.servers)) and cluster.is_semi_sync_source(master)
        assert cluster.wait_settled() is master
        cluster.assert_no_data_loss()


def test_without_a_policy_it_restores_what_the_option_files_lose(server_binary):
    with self_healing_cluster(server_binary, semi_sync="lossless", below_last=1) as cluster:
        master, first, middle, leaf = cluster.servers
        to_dialect = master.flavour.to_dialect
        del first.options[master.flavour.read_only]
        first.options |= {to_dialect("skip-replica-start"): "ON"}
        for name in [name for name in first.options if re.search("(replica|slave).enabled", name)]:
            first.options[name] = "OFF"
        first.write_configuration()
        cluster.start_node(**SETTINGS | UNMANAGED).await_record()
        cluster.write()
        cluster.supervise()
        output = restart_all(cluster)
        for command in ("set-read-only", "enable-semi-sync-replica", "start-replica"):
            assert f"ran {command} on {first.key}" in output
        assert output.index(f"{leaf.key}: draining") < output.index(f"{middle.key}: draining")
        assert cluster.semi_sync_replicas() >= {master, first, middle} - {cluster.master()}
        assert cluster.source_of(leaf) == middle.port
        cluster.assert_no_data_loss()


def test_a_master_that_starts_writable_is_not_restarted_while_clients_use_it(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.servers[0]
        del old.options[old.flavour.read_only]
        old.restart()
        for replica in cluster.servers[1:]:
            execute(replica, "STOP REPLICA", "START REPLICA")
        cluster.start_node(**SETTINGS).wait_settled()
        cluster.write_everywhere()
        cluster.supervise()
        started, done = old.pid, rolling_restart(cluster)
        assert f"note: {old.key} starts writable" in done.stdout, done.stdout
        assert done.returncode == 1 and "would start writable" in done.stderr and old.pid == started
        old.options[old.flavour.read_only] = "ON"
        old.write_configuration()
        restart_all(cluster, "--since", re.findall(r"--since (\S+)", done.stdout)[0])
        assert old.pid != started
        cluster.assert_no_data_loss()


@pytest.mark.parametrize("closes", [False, True])
def test_an_idle_client_stops_that_restart_even_if_it_was_disconnected(mariadbd, closes):
    with self_healing_cluster(mariadbd) as cluster:
        old = cluster.servers[0]
        del old.options[old.flavour.read_only]
        old.restart()
        for replica in cluster.servers[1:]:
            execute(replica, "STOP REPLICA", "START REPLICA")
        cluster.start_node(**SETTINGS, CloseConnectionsAfterTakeover=closes).wait_settled()
        cluster.supervise()
        with connect(old, cluster.topology.accounts.application):
            done = rolling_restart(cluster)
        assert "would start writable, and had 1 client connection after the takeover" in done.stderr


def test_events_that_would_write_to_the_old_master_are_refused(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        master = cluster.servers[0]
        master.execute(
            "GRANT SUPER, EVENT ON *.* TO orchestray",
            "CREATE EVENT app.tidy ON SCHEDULE EVERY 1 DAY DO DELETE FROM app.written WHERE FALSE",
        )
        master.options["event_scheduler"] = "ON"
        master.restart()
        master.execute("SET GLOBAL read_only = OFF")
        for replica in cluster.servers[1:]:
            execute(replica, "STOP REPLICA", "START REPLICA")
        cluster.start_node(**SETTINGS).wait_settled()
        (confirmation,) = re.findall("starts its event scheduler.*`(.*)`", refusal(cluster))
        master.execute(confirmation)  # but the option file stays as it is
        cluster.supervise()
        done = rolling_restart(cluster)
        assert done.returncode == 1 and "has started its event scheduler" in done.stderr, done.stderr


@pytest.mark.parametrize("is_managed", [True, False], ids=["policy", "no-policy"])
def test_it_upgrades_from_8_0_to_8_4(is_managed):
    newer = find_mysqld("8.4")
    spec = {} if is_managed else {"semi_sync": "lossless"}
    with self_healing_cluster(find_mysqld("8.0"), **spec) as cluster:
        old = cluster.servers[0]
        cluster.start_node(**SETTINGS | ({} if is_managed else UNMANAGED))
        cluster.wait_settled() if is_managed else cluster.await_record()
        for server in cluster.servers:
            server.use(newer)
        cluster.write(1, pause=0.3)
        cluster.supervise()
        output = restart_all(cluster, "--switch-back", "--timeout", "5m")
        assert f"ran rejoin on {old.key}" in output
        assert all(server.variable("version").startswith("8.4") for server in cluster.servers)
        assert cluster.master() is old
        assert all(one.status("Rpl_semi_sync_slave_status") == "ON" for one in cluster.servers[1:])
        cluster.assert_no_data_loss()


def test_if_the_master_dies_it_is_replaced_and_the_job_stops(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.start_node(**SETTINGS).wait_settled()
        cluster.write()
        cluster.supervise()
        with RunningJob(cluster, tmp_path) as job:
            restarting = job.server_at_gate()
            with cluster.kept_down(old):
                old.kill()
                new = cluster.master()
                assert new is not restarting
                job.open_gate()
                assert job.process.wait(60) == 1
            assert f"{new.key}: master, not restarted" in job.output, job.output
            assert f"{old.key}: old master" in job.output
            assert cluster.wait_settled() is new
            started = new.pid
            cluster.until(lambda: not downtimed(cluster), 90)
            resumed = job.resume()
            assert resumed.returncode == 0, (resumed.stdout, resumed.stderr)
            assert f"skip {restarting.key}" in resumed.stdout and new.pid != started
        cluster.assert_no_data_loss()


@pytest.mark.with_ray
def test_it_outlasts_the_leader_and_excludes_a_second_job(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.start_node(**SETTINGS).wait_settled()
        cluster.write()
        before = starts_of(cluster.servers)
        cluster.supervise()
        with RunningJob(cluster, tmp_path) as job:
            job.server_at_gate()
            assert "rolling-restart" in refusal(cluster)
            job.open_gate()
            kill(cluster.node.actor("leader"))
            assert job.process.wait(300) == 0, job.output
        assert set(before).isdisjoint(starts_of(cluster.servers)) and cluster.wait_settled() is not old
        cluster.assert_no_data_loss()


def test_a_killed_client_leaves_no_downtime_for_long_and_since_resumes(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        master = cluster.start_node(**SETTINGS).wait_settled()
        cluster.write()
        cluster.supervise()
        with RunningJob(cluster, tmp_path, "--switch-back") as job:
            job.open_gate()
            cluster.until(lambda: f"{master.key}: draining" in job.output and downtimed(cluster), 200)
            job.process.send_signal(signal.SIGKILL)
        (since,) = re.findall(r"--since (\S+)", job.output)
        before = starts_of(cluster.servers)
        cluster.until(lambda: not downtimed(cluster), 62)
        restart_all(cluster, "--since", since, "--switch-back")
        after = starts_of(cluster.servers)
        assert after[0] != before[0] and after[1:] == before[1:]
        assert cluster.wait_settled() is master
        cluster.assert_no_data_loss()


def test_a_paused_policy_undoes_only_a_restart_that_enabled_the_source_side(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, by_hand, restarted = cluster.servers
        cluster.start_node(**SETTINGS).wait_settled()
        cluster.write()
        run_command(cluster, "disable-recoveries", "-a", "shop", "-r", "patching")
        execute(by_hand, "SET GLOBAL rpl_semi_sync_source_enabled = 1")
        restarted.options |= master.flavour.semi_sync | {master.flavour.semi_sync_source: "ON"}
        restarted.restart()
        cluster.until(lambda: not cluster.is_semi_sync_source(restarted))
        assert cluster.is_semi_sync_source(by_hand)
        run_command(cluster, "enable-recoveries", "-a", "shop")
        cluster.wait_settled()
        cluster.assert_no_data_loss()
