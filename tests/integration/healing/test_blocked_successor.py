"""The old master of a pair returns, while the commits of its successor wait for a replica."""

import re
from contextlib import contextmanager

import pytest

from tests.support.changes.dba_actions import commit, is_writable, run_command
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
        account = cluster.topology.accounts.replication
        channel = {"host": old.host, "port": old.port, "user": account.user, "password": account.password}
        new.execute(new.flavour.change_source.format(**channel))
        cluster.reload(RejoinPolicy="rebuild")
        cluster.node.wait_for_log(f"hold-writes of {new.key} done", 30)
