"""``show`` says OK only after testing what a failover needs, and says nothing false in the meantime."""

import os
import shlex
import shutil
import subprocess
import time
from contextlib import ExitStack, suppress
from dataclasses import replace

import pymysql
import pytest

from services.mysql.dialect import dialect_for
from services.sandbox.flavours import MARIADB
from tests.integration.rewind.crashes import await_successor, crash, frozen, shown
from tests.integration.routine.routine_jobs import restart_all
from tests.support.changes.dba_actions import run_advised_command, run_command
from tests.support.changes.healing import copy_hook, self_healing_cluster
from tests.support.folders import short_directory
from tests.support.mysql.servers import connect
from tests.support.nodes.node import orchestray
from tests.support.nodes.raft_nodes import RaftNodes

pytestmark = pytest.mark.long
REFUSED = "could not log in to its successor"
_LOGGED = "SELECT CONVERT(argument USING utf8mb4) AS text FROM mysql.general_log"


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        yield cluster


def start(cluster, **settings):
    master = cluster.start_node(**{"InstancePollSeconds": 1, **settings}).wait_settled()
    cluster.until(lambda: "has not been completed" not in shown(cluster, master), 15)
    return master


def await_text(cluster, master, text, seconds=30):
    return cluster.until(lambda: text in (output := shown(cluster, master)) and output, seconds)


def failed_logins(cluster):
    return [int(server.status("Aborted_connects")) for server in cluster.servers]


def change_password(cluster, password):
    cluster.master().execute(
        f"ALTER USER {cluster.topology.accounts.replication.user} IDENTIFIED BY '{password}'"
    )
    cluster.synchronise()


@pytest.mark.essential_cases("mariadb")
def test_a_changed_password_is_reported_and_refuses_a_takeover(cluster):
    master = start(cluster)
    change_password(cluster, "changed")
    assert cluster.client("test-replication-login", "-i", master.key).returncode == 1
    text = await_text(cluster, master, REFUSED)
    assert (
        "refuses the replication" in cluster.client("graceful-master-takeover-auto", "-i", master.key).stderr
    )
    change_password(cluster, cluster.topology.accounts.replication.password)
    run_advised_command(cluster, text, "test-replication-login")
    assert shown(cluster, master).startswith("OK")


def test_a_refused_login_is_not_repeated_even_after_a_restart(cluster):
    master, before = start(cluster), failed_logins(cluster)
    change_password(cluster, "changed")
    await_text(cluster, master, REFUSED)
    with cluster.node_down():
        assert failed_logins(cluster) == [before[0], before[1] + 1, before[2] + 1]
    time.sleep(10)
    assert REFUSED in shown(cluster, master)
    assert failed_logins(cluster) == [before[0], before[1] + 1, before[2] + 1]
    change_password(cluster, cluster.topology.accounts.replication.password)
    run_command(cluster, "restart-replica", "-i", cluster.servers[1].key)
    await_text(cluster, master, "OK ")


@pytest.mark.alone
def test_another_raft_leader_keeps_the_finding_and_does_not_repeat_the_login(mariadbd):
    with self_healing_cluster(mariadbd) as cluster, ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder := short_directory(), ignore_errors=True)
        nodes = RaftNodes(folder, cluster.topology, cleanups, **cluster.settings(InstancePollSeconds=1))
        nodes.start()
        cluster.node = nodes.leader()
        master = cluster.wait_settled()
        run_command(cluster, "test-replication-login", "-i", master.key)
        change_password(cluster, "changed")
        await_text(cluster, master, REFUSED)
        before = failed_logins(cluster)
        cluster.node.stop()
        cluster.node = nodes.leader()
        time.sleep(10)  # a new leader tests each cluster after 3 s
        assert REFUSED in shown(cluster, master) and failed_logins(cluster) == before


def test_channels_with_the_earlier_password_are_reported_although_the_query_has_the_new_one(cluster):
    master = start(cluster)
    run_command(cluster, "test-replication-login", "-i", master.key)  # after the policy's reconnects
    change_password(cluster, "changed")
    master.execute(f"UPDATE {MARIADB.account_table} SET password = 'changed'")
    await_text(cluster, master, REFUSED)
    change_password(cluster, earlier := cluster.topology.accounts.replication.password)
    master.execute(f"UPDATE {MARIADB.account_table} SET password = '{earlier}'")
    cluster.synchronise()
    run_command(cluster, "test-replication-login", "-i", master.key)


def test_a_replica_that_missed_a_rotation_is_reported_when_its_password_is_discarded(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        user = cluster.topology.accounts.replication.user
        cluster.master().execute(f"ALTER USER {user} IDENTIFIED BY 'changed' RETAIN CURRENT PASSWORD")
        cluster.synchronise()
        first = min(cluster.servers[1:], key=lambda server: server.key)  # a repeated test begins with it
        first.execute(
            "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD = 'changed'", "START REPLICA"
        )
        master = start(cluster)
        run_command(cluster, "test-replication-login", "-i", master.key)
        master.execute(f"ALTER USER {user} DISCARD OLD PASSWORD")
        await_text(cluster, master, REFUSED)


def test_takeovers_do_not_lock_the_account_and_a_lock_by_others_is_reported(cluster):
    account = cluster.topology.accounts.replication
    if cluster.is_mariadb:
        for server in cluster.servers:
            server.execute("SET GLOBAL max_password_errors = 2")
    else:
        cluster.master().execute(f"ALTER USER {account.user} FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1")
    master, before = start(cluster), failed_logins(cluster)
    change_password(cluster, "changed")
    for options in (["--dry-run"], [], []):
        done = cluster.client("graceful-master-takeover-auto", "-i", master.key, *options)
        assert "test-replication-login" in done.stderr
    assert all(now <= earlier + 1 for now, earlier in zip(failed_logins(cluster), before, strict=True))
    change_password(cluster, account.password)
    for _ in range(3):
        with pytest.raises(pymysql.OperationalError):
            connect(cluster.servers[1], replace(account, password="wrong"))
    assert "FLUSH LOCAL PRIVILEGES" in cluster.client("test-replication-login", "-i", master.key).stderr
    cluster.servers[1].execute("FLUSH LOCAL PRIVILEGES")
    run_command(cluster, "test-replication-login", "-i", master.key)


def test_an_hourly_limit_is_left_to_the_replicas(cluster):
    account = cluster.topology.accounts.replication
    master = start(cluster, TestReplicationLogins=False)
    master.execute(f"ALTER USER {account.user} WITH MAX_CONNECTIONS_PER_HOUR 2")
    cluster.reload(TestReplicationLogins=True)
    await_text(cluster, master, "has an hourly limit")
    first = min(cluster.servers[1:], key=lambda server: server.key)
    first.execute("SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = ON")
    query = dialect_for(first.variable("version")).stored_credentials_query or cluster.topology.account_query

    def tests_begun():  # each test begins by reading the account there
        return sum(query in str(row["text"]) for row in first.query(_LOGGED))

    for count in (1, 2):  # once the second has begun, the first has ended
        cluster.reload(Debug=count == 1)  # which repeats the test
        cluster.until(lambda count=count: tests_begun() >= count)
    connect(cluster.servers[1], account).close()


def test_a_downtimed_replica_that_refuses_the_node_is_no_fault_of_the_node(cluster):
    master, replica = start(cluster), cluster.servers[2]
    run_command(cluster, "begin-downtime", "-i", replica.key, "--reason", "test", "--duration", "1h")
    replica.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "ALTER USER orchestray ACCOUNT LOCK")
    cluster.until(lambda: "no longer logs in" in str(cluster.node.api("health")))
    assert "has a fault" not in shown(cluster, master)


def test_an_account_that_never_worked_from_the_node_is_untested_and_tried_once(cluster):
    start(cluster, TestReplicationLogins=False)
    change_password(cluster, "changed")
    cluster.reload(TestReplicationLogins=True)
    await_text(cluster, master := cluster.master(), "cannot log in from this node")
    before = failed_logins(cluster)
    text = shown(cluster, master)
    assert text.startswith("OK") and "cannot log in from this node" in text and "network between" in text
    cluster.reload(Debug=True)  # which repeats the test
    time.sleep(8)
    assert (
        "not tested: the replication login"
        in orchestray("check", "--config", str(cluster.node.config)).stdout
    )
    assert failed_logins(cluster) == before
    cluster.reload(TestReplicationLogins=False)
    assert "TestReplicationLogins" in cluster.client("test-replication-login", "-i", master.key).stderr


def test_an_expired_own_password_is_a_fault_of_the_node(cluster):
    master = start(cluster)
    master.execute("ALTER USER orchestray PASSWORD EXPIRE")
    text = await_text(cluster, master, "has a fault")
    assert text.startswith("UNKNOWN") and "would take over" not in text
    assert orchestray("show", "-U", cluster.node.url).returncode == 3


def test_a_full_master_and_the_holder_of_a_lock_are_reported(cluster):
    master, account = start(cluster), cluster.topology.accounts.application
    with master.root() as admin:
        admin.query("SET GLOBAL max_connections = 20")
        with ExitStack() as crowd:

            def is_reported():
                with suppress(pymysql.OperationalError):
                    for _ in range(30):
                        crowd.enter_context(connect(master, account))
                return "MasterWithTooManyConnections" in shown(cluster, master)

            cluster.until(is_reported)
        cluster.write(timeout=60)
        admin.query("FLUSH TABLES WITH READ LOCK")
        await_text(cluster, master, f"KILL {admin.thread_id()} ")


def test_nothing_is_asked_for_until_a_policy_declines(cluster):
    old = start(cluster, RejoinPolicy="auto")
    with frozen(old):
        new = await_successor(cluster, old)
    cluster.until(lambda: cluster.source_of(old) == new.port)
    log = cluster.node.log_text
    assert "is being tested" in log and "force-master-failover" not in log and "-c rejoin" not in log, log
    successor = crash(cluster, cluster.wait_settled())
    assert "rebuild" in await_text(cluster, successor, "RejoinPolicy has declined: auto does not copy data")


def test_the_rebuild_script_tests_its_access(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        (up, down), (hook,) = cluster.servers, copy_hook(cluster.topology.folder)
        down.stop()
        command = [*shlex.split(hook), "--check", str(down.key), str(up.key)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 1 and f"{down.key}: the client cannot log in" in done.stderr
        assert f"{up.key}: ok" in done.stdout and up.is_running


@pytest.mark.timeout(2400)
def test_a_healthy_cluster_under_load_raises_no_finding_and_fails_no_login(cluster):
    """ORCHESTRAY_TEST_QUIET_MINUTES sets the time, of which half precedes the rolling restart."""
    half = 30 * float(os.environ.get("ORCHESTRAY_TEST_QUIET_MINUTES", "1"))
    start(cluster, InstancePollSeconds=5, ClusterNameToAlias={".": "shop"})
    cluster.supervise()
    cluster.write()
    # A slow start logs that the policy is not met yet, and the end of that finding some seconds later.
    unmet = "DurabilityPolicyNotMetStructureWarning"
    cluster.until(
        lambda: (log := cluster.node.log_text).count(f"{unmet}:") == log.count(f"{unmet} has ended")
    )
    mark, before = len(cluster.node.log_text), failed_logins(cluster)
    time.sleep(half)
    assert failed_logins(cluster) == before
    cluster.reload(CloseConnectionsAfterTakeover=True)
    restart_all(cluster)
    before = failed_logins(cluster)
    time.sleep(half)
    assert failed_logins(cluster) == before
    assert [line for line in cluster.node.log_text[mark:].splitlines() if " analysis " in line] == []
