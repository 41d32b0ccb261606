"""The old master of a pair returns, while the commits of its successor wait for a replica."""

import re
from contextlib import contextmanager

import pytest

from tests.support.changes.dba_actions import (
    commit,
    is_writable,
    rows_of,
    run_advised_command,
    run_command,
    stays_read_only,
    wait_for_finding,
)
from tests.support.changes.healing import Writers, self_healing_cluster
from tests.support.mysql.thread_pool import admin_port_options
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long


@contextmanager
def pair_after_failover(binary, *, has_errant=True, options=None, clients=3, timeout=120):
    with self_healing_cluster(binary, 1, options=options or {}) as cluster:
        old, new = cluster.servers
        if "thread-handling" in (options or {}):
            new.options |= admin_port_options(new)
            new.write_configuration()
            new.restart()
        cluster.start_node(RejoinPolicy="none").wait_settled()
        if has_errant:
            cluster.write(count=clients, timeout=timeout)
            cluster.crash_with_unreplicated_commit(old)
        else:
            commit(old)
            cluster.synchronise()
            old.kill()
        cluster.until(lambda: is_writable(new))
        if not has_errant:
            account = cluster.topology.accounts.application
            cluster.writers = Writers(cluster.servers, account, count=clients, pause=0.03, timeout=timeout)
        old.start()
        cluster.supervise(old)
        cluster.until(lambda: "old master" in show(cluster))
        yield cluster
        cluster.wait_for_write(60)
        cluster.wait_settled()
        cluster.assert_no_data_loss()


def show(cluster):
    return orchestray("show", str(cluster.servers[1].key), "-U", cluster.node.url).stdout


def test_the_successor_does_not_count_as_a_replica_of_the_old_master(mariadbd):
    with pair_after_failover(mariadbd) as cluster:
        old = cluster.servers[0]
        shown = cluster.until(lambda: "UnreachableMaster" in (text := show(cluster)) and text)
        assert f"orchestray -c rebuild -i {old.key}" in shown, shown
        assert "ReplicaFailed" not in shown
        run_command(cluster, "rebuild", "-i", old.key, "--confirm", "--wait")


@pytest.mark.parametrize(
    ("pause", "reason"),
    [
        ("disable-recoveries", "recoveries are disabled"),
        ("begin-downtime", "it is downtimed"),
        ("begin-maintenance", "it is in maintenance"),
    ],
)
def test_a_copy_that_a_pause_would_block_is_refused_with_the_way_to_end_it(server_binary, pause, reason):
    with pair_after_failover(server_binary) as cluster:
        old, new = cluster.servers
        cluster.until(lambda: re.search("LockedSemiSyncMaster|UnreachableMaster", show(cluster)))
        run_command(cluster, pause, "-i", new.key, "-r", "work")
        refusal = cluster.client("rebuild", "-i", old.key, "--confirm").stderr
        assert f"while {reason}" in refusal
        assert is_writable(new)
        run_command(cluster, *re.search("`orchestray -c ([^`]*)`", refusal)[1].split())
        run_command(cluster, "rebuild", "-i", old.key, "--confirm", "--wait")


@pytest.mark.parametrize("has_errant", [False, True])
@pytest.mark.parametrize(
    ("flavour", "options"),
    [
        pytest.param("mysqld", {"max-connections": "40"}, id="mysql connections"),
        pytest.param("mariadbd", {"max-connections": "40"}, id="mariadb connections"),
        pytest.param("mariadbd", {"thread-handling": "pool-of-threads"}, id="mariadb threads"),
    ],
)
def test_the_old_master_rejoins_a_successor_that_waiting_commits_have_filled(
    request, flavour, options, has_errant
):
    binary = request.getfixturevalue(flavour)
    with pair_after_failover(
        binary, has_errant=has_errant, options=options, clients=20, timeout=1
    ) as cluster:
        assert cluster.writers.are_blocked_for(12)
        cluster.reload(RejoinPolicy="rebuild")


def test_a_successor_that_has_kept_its_channel_stays_the_master_while_its_writes_are_held(server_binary):
    """Waiting commits can fill a thread pool before the failover's last step has removed the channel."""
    with pair_after_failover(server_binary) as cluster:
        old, new = cluster.servers
        restore_channel(cluster, new, old)
        cluster.reload(RejoinPolicy="rebuild")
        cluster.node.wait_for_log(f"hold-writes of {new.key} done", 30)


def test_a_restart_that_starts_a_kept_channel_does_not_reinstate_the_old_master(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        cluster.start_node(RejoinPolicy="none", OnLastReplicaLost="continue").wait_settled()
        commit(old)
        cluster.synchronise()
        old.kill()
        cluster.node.wait_for_log("promoted .* in place", 30)
        commit(new)
        rows = rows_of(new)
        restore_channel(cluster, new, old)
        old.start()
        cluster.node.wait_for_log(f"{old.key} is deposed and reachable again", 30)
        run_command(cluster, "set-read-only", "-i", new.key)
        wait_for_finding(cluster, new, "which a restart can start")

        new.restart()
        advice = cluster.until(lambda: f"lacks transactions of {new.key}" in (text := show(cluster)) and text)
        assert stays_read_only(old)
        assert "is the new master" not in cluster.node.log_text
        assert "is the recorded master" in cluster.client("rebuild", "-i", new.key, "--confirm").stderr
        run_advised_command(cluster, advice, "reset-replica")
        advice = cluster.until(lambda: f"set-writeable -i {new.key}" in (text := show(cluster)) and text)
        run_advised_command(cluster, advice, "set-writeable")
        run_command(cluster, "rejoin", "-i", old.key)
        cluster.until(lambda: rows_of(old) == rows)


def restore_channel(cluster, successor, old):
    """Give the successor the stopped channel that it has if the failover could not remove it."""
    account = cluster.topology.accounts.replication
    channel = {"host": old.host, "port": old.port, "user": account.user, "password": account.password}
    successor.execute(successor.flavour.change_source.format(**channel))
