"""A master that was restored from a backup of its time as a replica, and so has a channel to its replica."""

import contextlib

import pytest

from services.mysql.dialect import modern_columns
from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    execute,
    follow,
    is_writable,
    reinstall,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    take_over,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED, await_polls

pytestmark = pytest.mark.long

LEFTOVER = "LeftoverChannelStructureWarning"
SKIP_START = {"skip-slave-start": None}
each_state = pytest.mark.parametrize("is_running", [False, True], ids=["stopped", "running"])


def channels_of(server):
    rows = map(modern_columns, server.query(server.flavour.to_dialect("SHOW REPLICA STATUS")))
    return [(row["Source_Port"], row["Replica_IO_Running"], row["Replica_SQL_Running"]) for row in rows]


def is_co_master(cluster, server):
    return cluster.node.api(f"instance/{server.host}/{server.port}")["IsCoMaster"]


def restart(cluster, master, while_down=lambda: None):
    run_command(cluster, "begin-downtime", "-i", master.key, "--reason", "work", "--duration", "10m")
    master.stop()
    while_down()
    master.start()
    cluster.until(lambda: cluster.node.api(f"instance/{master.host}/{master.port}")["IsLastCheckValid"])
    await_polls(cluster, master)
    run_command(cluster, "end-downtime", "-i", master.key)


@contextlib.contextmanager
def cluster_with_restored_master(binary, *, is_running=False):
    """Yield the cluster, whose second server is the master and has a channel to the first."""
    with self_healing_cluster(binary) as cluster:
        old, master, _ = cluster.servers
        back_up_servers(cluster, [master])
        cluster.start_node(InstancePollSeconds=1).wait_settled()
        take_over(cluster, old, master)
        cluster.wait_settled()
        await_polls(cluster, old)
        master.options |= {} if is_running else SKIP_START
        restart(cluster, master, lambda: restore(master))
        assert cluster.wait_settled() is master
        state = "Yes" if is_running else "No"
        cluster.until(lambda: channels_of(master) == [(old.port, state, state)])
        yield cluster


@each_state
def test_the_master_is_replaced_when_it_dies_although_it_has_the_channel(server_binary, is_running):
    with cluster_with_restored_master(server_binary, is_running=is_running) as cluster:
        old, master, other = cluster.servers
        rows = commit(master)
        with cluster.node_down():
            reinstall(cluster, old, server_binary)
        await_polls(cluster, master, old)
        assert LEFTOVER in cluster.findings(master) and channels_of(master)[0][0] == old.port

        master.kill()

        assert cluster.master([other]) is other
        assert rows_of(other) == rows and not is_writable(old)


def test_the_replaced_master_rejoins_although_it_has_the_channel(server_binary):
    with cluster_with_restored_master(server_binary) as cluster:
        _, master, other = cluster.servers
        run_command(cluster, "register-candidate", "-i", other.key, "--promotion-rule", "prefer")
        rows = commit(master)
        cluster.synchronise()
        master.kill()
        assert cluster.master() is other

        master.start()

        run_advised_command(cluster, wait_for_finding(cluster, master, "-c rejoin"), "rejoin")
        assert cluster.wait_settled() is other and rows_of(master) == rows


@each_state
def test_the_finding_names_the_command_that_removes_the_channel(server_binary, is_running):
    with cluster_with_restored_master(server_binary, is_running=is_running) as cluster:
        old, master, _ = cluster.servers
        channels = channels_of(master)
        finding = wait_for_finding(cluster, master, LEFTOVER)
        assert not is_co_master(cluster, master) and not is_co_master(cluster, old)
        for command in (("graceful-master-takeover-auto", "-d", old.key), ("make-co-master",)):
            subject = master if len(command) > 1 else old
            assert "reset-replica" in cluster.client(*command, "-i", subject.key).stderr
        assert channels_of(master) == channels

        run_advised_command(cluster, finding, "reset-replica")

        cluster.until(lambda: LEFTOVER not in cluster.findings(master))
        assert not channels_of(master) and cluster.wait_settled() is master
        commit(master)
        take_over(cluster, master, old)


def test_a_channel_that_was_started_makes_co_masters_even_after_it_is_stopped(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
        follow(cluster, master, replica)
        master.execute("SET GLOBAL read_only = 0")
        cluster.until(lambda: is_co_master(cluster, master))
        execute(master, "STOP REPLICA")
        master.options |= SKIP_START

        restart(cluster, master)

        assert is_co_master(cluster, master) and LEFTOVER not in cluster.findings(master)
