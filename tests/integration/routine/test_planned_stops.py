"""Planned work on a pair ends the protection before it stops the replica, so that commits do not wait."""

import re
import signal

import pytest

from tests.integration.routine.routine_jobs import SETTINGS, RunningJob, rolling_restart
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.server_state import replicates_from

pytestmark = pytest.mark.long


def protected_pair(cluster):
    master = cluster.start_node(**SETTINGS, OnLastReplicaLost="continue").wait_settled()
    cluster.write()
    return master


def is_unprotected(cluster, master):
    return cluster.rehearsal(master).get("Durability", {}).get("Protection") == "suspended"


def test_semi_sync_is_off_before_each_stop_of_a_rolling_restart(server_binary, tmp_path):
    with self_healing_cluster(server_binary, 1) as cluster:
        protected_pair(cluster)
        cluster.supervise()
        with RunningJob(cluster, tmp_path, closes_gate=True) as job:
            for stopped, master in (cluster.servers[::-1], cluster.servers):
                cluster.until((tmp_path / f"reached-{stopped.port}").exists, 60)
                assert not cluster.is_semi_sync_source(master), job.output
                cluster.until(lambda master=master: is_unprotected(cluster, master))
                assert not cluster.writers.are_blocked_for(2) and not cluster.is_semi_sync_source(master)
                job.open_gate()
            assert job.process.wait(120) == 0, job.output
        assert "warning" not in job.output
        cluster.wait_settled()
        cluster.assert_no_data_loss()


def test_semi_sync_stays_off_while_the_replica_restarts_again_after_the_command(mariadbd, tmp_path):
    with self_healing_cluster(mariadbd, 1) as cluster:
        master, replica = protected_pair(cluster), cluster.servers[1]
        cluster.supervise()
        with RunningJob(cluster, tmp_path, closes_gate=True) as job:
            first = job.server_at_gate().pid
            job.open_gate()
            cluster.until(
                lambda: replica.is_running and replica.pid != first and replicates_from(replica, master), 60
            )
            assert not cluster.writers.are_blocked_for(2) and not cluster.is_semi_sync_source(master)
            replica.kill()
            assert not cluster.writers.are_blocked_for(2)
            cluster.until((tmp_path / f"reached-{master.port}").exists, 90)
            job.open_gate()
            assert job.process.wait(120) == 0, job.output
        assert re.search(r"longest pause of writes that the job saw: \d\.\d+ s, for a takeover", job.output)


def test_protection_returns_if_the_job_dies_before_the_stop(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        master = protected_pair(cluster)
        # The command kills the job, and stops no server.
        done = rolling_restart(cluster, command="kill -KILL $PPID # {host} {port}")
        assert done.returncode == -signal.SIGKILL, done
        assert not cluster.is_semi_sync_source(master)
        assert cluster.wait_settled() is master


def test_semi_sync_is_off_before_the_replica_is_retired(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master = protected_pair(cluster)
        run_command(cluster, "retire", "-i", cluster.servers[1].key)
        assert not cluster.is_semi_sync_source(master)
        cluster.until(lambda: is_unprotected(cluster, master))
        cluster.wait_for_write()
        assert not cluster.operations("suspend-protection")
