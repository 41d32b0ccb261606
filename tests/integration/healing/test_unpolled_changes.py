"""A DBA changes servers by hand, mostly while the node is down, and the node must notice it later."""

import pytest

from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    execute,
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
from tests.support.changes.unmanaged import (
    ENABLE_SEMI_SYNC_REPLICA,
    UNMANAGED,
    await_polls,
    detach_replica_with_last_commits,
    semi_sync_cluster,
    wait_for_refusal,
    watch_lossless,
)

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("flavour", "command", "dies_later"),
    [
        ("mysqld", "follow-promotion", False),
        ("mariadbd", "force-master-failover", False),
        ("mysqld", "force-master-failover", True),
        ("mariadbd", "follow-promotion", True),
    ],
)
def test_commits_that_only_a_detached_replica_acknowledged_block_the_failover(
    request, flavour, command, dies_later
):
    with semi_sync_cluster(request.getfixturevalue(flavour), 1, below_last=1) as cluster:
        master, behind, holder = cluster.servers
        with detach_replica_with_last_commits(cluster) as (earlier, rows):
            if not dies_later:
                master.kill()
        if dies_later:
            await_polls(cluster, master, holder)
            master.kill()
        execute(behind, "START REPLICA IO_THREAD")
        advice = wait_for_refusal(cluster, f"which no replica of {master.key} has received")
        assert not is_writable(behind) and not is_writable(holder)

        run_advised_command(cluster, advice, command)

        if command == "follow-promotion":
            run_advised_command(
                cluster, wait_for_finding(cluster, holder, "-c set-writeable"), "set-writeable"
            )
            assert cluster.master() is holder and rows_of(holder) == rows
            run_command(cluster, "rejoin", "-i", behind.key)
            cluster.until(lambda: rows_of(behind) == rows)
        else:
            assert cluster.master() is behind and rows_of(behind) == earlier


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_a_detached_replica_blocks_failover_after_the_master_restarts_without_semi_sync(request, flavour):
    with self_healing_cluster(request.getfixturevalue(flavour)) as cluster:
        master, behind, holder = cluster.servers
        execute(holder, *ENABLE_SEMI_SYNC_REPLICA)
        earlier = watch_lossless(cluster, master)
        execute(behind, "STOP REPLICA IO_THREAD")
        rows = earlier | commit(master)
        cluster.until(lambda: rows_of(holder) == rows)
        with cluster.node_down():
            master.restart()
        wait_for_finding(cluster, master, "-c set-writeable")
        detach(holder)
        await_polls(cluster, master, holder)

        master.kill()
        execute(behind, "START REPLICA IO_THREAD")

        advice = wait_for_refusal(cluster, f"which no replica of {master.key} has received")
        assert not is_writable(behind)
        run_advised_command(cluster, advice, "follow-promotion")
        run_advised_command(cluster, wait_for_finding(cluster, holder, "-c set-writeable"), "set-writeable")
        assert cluster.master() is holder and rows_of(holder) == rows


def test_the_old_master_stays_read_only_if_its_successor_is_in_a_ring(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        old, new, other = cluster.servers
        commit(old)
        cluster.start_node(InstancePollSeconds=1, RejoinPolicy="report").wait_settled()
        cluster.await_record(*cluster.servers)
        with cluster.node_down():
            old.kill()
            detach(new)
            new.execute("SET GLOBAL read_only = 0")
            follow(cluster, other, new)
            rows = commit(new)
            cluster.synchronise()
            new.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
            follow(cluster, new, other)
            new.execute("SET GLOBAL read_only = 0")
            old.start()
        advice = wait_for_finding(cluster, old, f"{new.key} was detached and has written")
        assert stays_read_only(old)

        run_advised_command(cluster, advice, "reset-replica")
        run_advised_command(cluster, wait_for_finding(cluster, old, "-c rejoin"), "rejoin")

        cluster.until(lambda: rows <= rows_of(old))
        assert cluster.master() is new


@pytest.mark.parametrize("read_only", [1, 0])
def test_the_replica_of_a_reinstalled_server_is_not_promoted_as_a_second_master(mariadbd, read_only):
    with self_healing_cluster(mariadbd) as cluster:
        old, new, leaf = cluster.servers
        commit(old)
        cluster.synchronise()
        cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
        take_over(cluster, old, new)
        run_command(cluster, "relocate", "-i", leaf.key, "-d", old.key)
        cluster.until(lambda: cluster.source_of(leaf) == old.port)
        with cluster.node_down():
            reinstall(cluster, old, mariadbd)
            old.execute(f"SET GLOBAL read_only = {read_only}")
        await_polls(cluster, new, old, leaf)

        old.kill()
        execute(leaf, "START REPLICA")

        wait_for_refusal(cluster, f"{leaf.key} is a replica of the cluster in which {new.key} accepts writes")
        assert cluster.master() is new


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_a_replica_that_was_promoted_and_then_restored_does_not_replace_the_master(request, flavour):
    with self_healing_cluster(request.getfixturevalue(flavour)) as cluster:
        master, promoted, holder = cluster.servers
        back_up_servers(cluster, [promoted])
        execute(holder, *ENABLE_SEMI_SYNC_REPLICA)
        earlier = watch_lossless(cluster, master)
        with cluster.node_down():
            master.kill()
            detach(promoted)
            promoted.execute("SET GLOBAL read_only = 0")
            follow(cluster, holder, promoted)
            rows = earlier | commit(promoted)
            cluster.until(lambda: rows_of(holder) == rows)
            promoted.stop()
            restore(promoted)
            promoted.start()

        text = wait_for_refusal(cluster, f"from {promoted.key}, which may have been promoted by hand")
        assert f"{holder.key} has " in text and f"-c reset-replica -i {holder.key}" in text
        assert stays_read_only(promoted) and rows_of(holder) == rows

        run_advised_command(cluster, text, "force-master-failover")
        assert is_writable(promoted) and rows_of(holder) == rows


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_an_old_errant_write_of_a_restored_replica_is_not_mistaken_for_a_promotion(request, flavour):
    with self_healing_cluster(request.getfixturevalue(flavour), 2, below_last=1) as cluster:
        master, intact, middle, leaf = cluster.servers
        back_up_servers(cluster, [middle])
        cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
        if cluster.is_mariadb:
            middle.execute("SET SESSION gtid_domain_id = 9", "CREATE DATABASE errant")
        else:
            middle.execute("SET GLOBAL super_read_only = 0", "CREATE DATABASE errant")
        cluster.until(lambda: leaf.query("SHOW DATABASES LIKE 'errant'"))
        middle.stop()
        restore(middle)
        middle.start()
        execute(leaf, "STOP REPLICA", "START REPLICA")
        rows = commit(master)
        cluster.until(lambda: rows_of(middle) == rows_of(intact) == rows)
        await_polls(cluster, master, middle, leaf)
        with cluster.node_down():
            master.kill()

        assert rows_of(cluster.master()) == rows


@pytest.mark.parametrize(
    ("flavour", "during_hook"), [("mysqld", False), ("mariadbd", False), ("mariadbd", True)]
)
def test_a_failover_sees_that_a_detached_member_was_promoted_after_its_last_poll(
    request, flavour, during_hook, tmp_path
):
    waiting, promoted = tmp_path / "waiting", tmp_path / "promoted"
    hook = f"touch {waiting}; until [ -e {promoted} ]; do sleep 0.1; done"
    with self_healing_cluster(request.getfixturevalue(flavour)) as cluster:
        master, replica, detached = cluster.servers
        settings = {"InstancePollSeconds": 300, "PreFailoverProcesses": [hook] * during_hook}
        cluster.start_node(**UNMANAGED | settings).await_record(*cluster.servers)
        detach(detached)
        cluster.node.api(f"refresh/{detached.key.hostname}/{detached.port}")
        if during_hook:
            master.kill()
            cluster.until(waiting.exists)
        detached.execute("SET GLOBAL read_only = 0")
        commit(detached)
        promoted.touch()
        master.kill()

        wait_for_refusal(cluster, f"follow-promotion -i {master.key} -d {detached.key}")
        assert not is_writable(replica)


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_evidence_of_a_promotion_still_counts_when_the_replica_that_has_it_goes_down(request, flavour):
    with self_healing_cluster(request.getfixturevalue(flavour), 3) as cluster:
        master, promoted, witness, _ = cluster.servers
        settings = {"RecoverMasterClusterFilters": [], "RecoverNonWriteableMaster": True}
        cluster.start_node(**UNMANAGED, **settings).await_record(*cluster.servers)
        with cluster.node_down():
            master.kill()
            detach(promoted)
            promoted.execute("SET GLOBAL read_only = 0")
            follow(cluster, witness, promoted)
            rows = commit(promoted)
            cluster.until(lambda: rows_of(witness) == rows)
            promoted.kill()
            master.start()
        wait_for_finding(cluster, master, f"from {promoted.key}, which may have been promoted by hand")

        witness.kill()

        cluster.node.wait_for_log(f"{witness.key}: connection refused", 30)
        await_polls(cluster, master)
        assert stays_read_only(master)
        run_advised_command(
            cluster, wait_for_finding(cluster, master, f"{witness.key} has "), "set-writeable"
        )
        assert is_writable(master)


def test_an_old_errant_write_of_a_reinstalled_member_is_not_mistaken_for_a_promotion(mysqld):
    with self_healing_cluster(mysqld, 2, below_last=1) as cluster:
        master, intact, middle, leaf = cluster.servers
        cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
        middle.execute("SET GLOBAL super_read_only = 0", "CREATE DATABASE errant")
        cluster.until(lambda: leaf.query("SHOW DATABASES LIKE 'errant'"))
        rows = commit(master)
        await_polls(cluster, master, middle, leaf)
        # Polls in which only GTIDs have moved update the record once a minute; a requested one does at once.
        run_command(cluster, "discover", "-i", leaf.key)
        await_polls(cluster, master)
        with cluster.node_down():
            reinstall(cluster, middle, mysqld)
            master.kill()

        assert cluster.master([intact]) is intact and rows_of(intact) == rows
