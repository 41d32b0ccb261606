"""Rows that can differ although the GTIDs agree: on readers, unpolled replicas and crashed masters."""

import pytest
from pymysql.constants import COMMAND

from services.host.ports import free_port
from services.sandbox.accounts import Account
from tests.integration.rewind.crashes import (
    REWINDING,
    assert_same_rows,
    await_rejoin,
    await_successor,
    crash,
    rewindable_cluster,
    shown,
    tags_of,
)
from tests.support.changes.dba_actions import commit, execute, rows_of, run_command
from tests.support.mysql.registered_reader import binlog_reader
from tests.support.nodes.node import orchestray
from tests.support.outside.change_reader import CREATE_ACCOUNT, change_reader, position_of

pytestmark = pytest.mark.long

EXPOSED, UNVERIFIED = "may hold rows that no longer exist", "half a statement"


def expose_reader(cluster, folder):
    """Crash a master whose reader has a commit that no replica has. Return it and its successor."""
    old = cluster.start_node(**REWINDING).wait_settled()
    old.execute(*CREATE_ACCOUNT)
    with change_reader(folder, old.port, position_of(old)) as reader:
        rows = commit(old)
        cluster.until(lambda: reader.rows == rows)
        report = orchestray("check", "--config", str(cluster.node.config)).stdout
        assert "is read by cdc@127.0.0.1." in report and "orders-binlog" in report
        polled = cluster.node.instances()[str(old.key)]["Uptime"]
        cluster.until(lambda: cluster.node.instances()[str(old.key)]["Uptime"] > polled)
        cluster.crash_with_unreplicated_commit(old)
        new = cluster.master()
    cluster.node.wait_for_log("promoted .* was also read by cdc@127.0.0.1, which")
    old.start()
    await_rejoin(cluster, old, new)
    return old, new


@pytest.mark.essential_cases("mariadb")
def test_a_reader_of_the_master_is_named_until_its_own_command(server_binary, tmp_path):
    with rewindable_cluster(server_binary) as cluster:
        old, new = expose_reader(cluster, tmp_path)
        run_command(cluster, "ack-all-recoveries", "-r", "seen")
        text = cluster.until(lambda: "in app.written" in (text := shown(cluster, new)) and text)
        undone = cluster.node.wait_for_log(r"it undid \d+ transactions? \((\S+)\)")[1]
        assert f"cdc@127.0.0.1 read the binary log of {old.key}" in text and undone in text
        done = run_command(cluster, "graceful-master-takeover-auto", "-i", new.key, "-d", old.key)
        assert EXPOSED in done.stdout + done.stderr
        assert f"untag -i {old.key} -t exposed-readers" in text
        run_command(cluster, "untag", "-i", old.key, "-t", "exposed-readers")
        cluster.until(lambda: "OK" in shown(cluster, old))


def test_the_warning_outlasts_a_downtime_a_restart_and_the_server(mariadbd, tmp_path):
    with rewindable_cluster(mariadbd) as cluster:
        old, new = expose_reader(cluster, tmp_path)
        run_command(cluster, "begin-downtime", "-i", old.key, "-r", "work")
        with cluster.node_down():
            old.stop()
        cluster.until(lambda: EXPOSED in shown(cluster, new))
        run_command(cluster, "forget", "-i", old.key)
        cluster.until(lambda: str(old.key) not in cluster.node.instances() and EXPOSED in shown(cluster, new))
        run_command(cluster, "untag", "-i", old.key, "-t", "exposed-readers")
        cluster.until(lambda: EXPOSED not in shown(cluster, new))


@pytest.mark.parametrize("is_filtered", [True, False], ids=["filtered", "denied"])
def test_an_unpolled_replica_prevents_a_rewind_and_an_automatic_rebuild(server_binary, is_filtered):
    with rewindable_cluster(server_binary, 3) as cluster:
        old, stranger = cluster.servers[0], cluster.servers.pop()
        old.execute(*CREATE_ACCOUNT)
        stranger.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "DROP USER orchestray")
        execute(stranger, "STOP REPLICA")
        filters = [str(stranger.port)] if is_filtered else []
        commit(old)
        cluster.until(lambda: commit(old) and str(old.query("SHOW PROCESSLIST")).count("Binlog Dump") == 2)
        cluster.start_node(
            waits=False,
            InstancePollSeconds=1,
            RejoinPolicy="none",
            DiscoveryIgnoreReplicaHostnameFilters=filters,
        ).wait_settled()
        new = crash(cluster, old)
        source = "MASTER" if cluster.is_mariadb else "REPLICATION SOURCE"
        account = f"CHANGE {source} TO {source[-6:]}_USER = 'cdc', {source[-6:]}_PASSWORD = 'cdc'"
        stranger.execute(account)
        execute(stranger, "START REPLICA")
        cluster.until(lambda: rows_of(stranger) == rows_of(old))
        name = f"{stranger.key} (server_id {stranger.variable('server_id')})"
        cluster.until(lambda: name in cluster.client("rewind", "-i", old.key, "--dry-run").stderr)
        assert name in cluster.client("rewind", "-i", old.key, "--confirm").stderr
        assert name in run_command(cluster, "rebuild", "-i", old.key, "--dry-run").stdout
        cluster.reload(RejoinPolicy="rebuild")
        cluster.node.wait_for_log(f"cannot rejoin automatically: it is the source of {stranger.key}", 30)
        cluster.reload(RejoinPolicy="none")
        assert not cluster.operations("rebuild") and not cluster.operations("rewind")
        stranger.kill()  # its dump thread lingers
        run_command(cluster, "rewind", "-i", old.key, "--confirm", "--wait")
        await_rejoin(cluster, old, new)


@pytest.mark.parametrize("replicas", [1, 2])
def test_a_reader_that_registers_like_a_replica_blocks_no_rewind(server_binary, replicas):
    with rewindable_cluster(server_binary, replicas) as cluster:
        old = cluster.start_node(**REWINDING, RejoinPolicy="none").wait_settled()
        old.execute(*CREATE_ACCOUNT)
        new, host = crash(cluster, old), "127.0.0.9"
        registration = {"server_id": 77, "name": host, "port": free_port(), "has_uuid": True}
        cluster.node.wait_for_log("is deposed and reachable again")
        with binlog_reader(old, Account("cdc", "cdc"), origin=host, **registration):
            cluster.reload(RejoinPolicy="auto")
            await_rejoin(cluster, old, new)
        cluster.until(lambda: f"Reason: cdc@{host} read the binary log" in shown(cluster, new))


def test_a_dump_thread_that_lingers_for_ever_blocks_no_automatic_rewind(server_binary):
    with rewindable_cluster(server_binary, 1) as cluster:
        old = cluster.start_node(**REWINDING, RejoinPolicy="none").wait_settled()
        new, account = crash(cluster, old), cluster.topology.accounts.replication
        registration = {"server_id": 77, "name": "127.0.0.9", "port": free_port(), "has_uuid": True}
        with binlog_reader(old, account, origin="127.0.0.9", **registration):
            cluster.until(
                lambda: "server_id 77" in cluster.client("rewind", "-i", old.key, "--dry-run").stderr
            )
        cluster.reload(RejoinPolicy="auto")
        await_rejoin(cluster, old, new)


def test_a_master_that_restarts_before_its_failover_is_tagged_too(server_binary):
    with rewindable_cluster(server_binary) as cluster:
        old = cluster.start_node(**REWINDING).wait_settled()
        old.execute("CREATE TABLE app.points (id INT) ENGINE MyISAM")
        run_command(cluster, "disable-global-recoveries")
        old.kill()
        old.start()
        cluster.until(lambda: all(cluster.source_of(replica) for replica in cluster.servers[1:]))
        cluster.until(lambda: cluster.node.instances()[str(old.key)]["ReadOnly"])
        run_command(cluster, "force-master-failover", "-i", old.key, "--accept-loss")
        cluster.until(lambda: "unverified-tables=app.points" in tags_of(cluster, old), 10)


def test_only_a_crash_with_non_transactional_tables_lowers_the_rank(server_binary):
    with rewindable_cluster(server_binary) as cluster:
        first = cluster.servers[0]
        first.execute(
            "CREATE TABLE app.points (id INT PRIMARY KEY, total INT) ENGINE MyISAM",
            "INSERT INTO app.points VALUES (1, 0), (2, 0)",
        )
        cluster.start_node(**REWINDING).wait_settled()
        first.execute("FLUSH LOCAL BINARY LOGS")
        first.stop()
        old = await_successor(cluster, first)
        first.start()
        await_rejoin(cluster, first, old)
        assert not tags_of(cluster, first)

        with old.root() as link:
            job = "UPDATE app.points SET total = 1 + SLEEP(600 * (id - 1)) ORDER BY id"
            link._execute_command(COMMAND.COM_QUERY, job)
            cluster.until(lambda: "User sleep" in str(old.query("SHOW PROCESSLIST")))
            old.kill()
        new = cluster.master()
        old.start()
        await_rejoin(cluster, old, new)
        run_command(cluster, "register-candidate", "-i", old.key, "-R", "prefer")
        text = cluster.until(lambda: UNVERIFIED in (text := shown(cluster, new)) and text)
        assert "(app.points)" in text and "CHECKSUM TABLE" in text and not cluster.operations("rebuild")
        assert ("-c rebuild" in text) == cluster.is_mariadb
        assert cluster.rehearsal(new)["SuccessorKey"]["Port"] != old.port
        if cluster.is_mariadb:
            cluster.supervise(old)
            run_command(cluster, "rebuild", "-i", old.key, "--confirm", "--wait")
            assert_same_rows(cluster)
        else:
            run_command(cluster, "untag", "-i", old.key, "-t", "unverified-tables")
        cluster.until(lambda: cluster.rehearsal(new)["SuccessorKey"]["Port"] == old.port)
        assert UNVERIFIED not in shown(cluster, new)
