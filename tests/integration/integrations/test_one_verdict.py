"""The alert, the log, `show` and the page agree, and the remedy, as it is printed, ends the finding."""

import time
from contextlib import ExitStack, closing

import pytest

from tests.support.changes.data_loss import lose_five_rows
from tests.support.changes.dba_actions import (
    commit,
    detach,
    execute,
    follow,
    is_writable,
    rows_of,
    run_command,
    take_over,
    wait_for_finding,
)
from tests.support.changes.external_source import with_external_source
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.full_disk import small_disk, why_no_disk
from tests.support.mysql.servers import connect
from tests.support.outside.on_call import SETTINGS, on_call

pytestmark = pytest.mark.long

DOWN, FAILED, STOPPED = (f"Replica{state}StructureWarning" for state in ("Unreachable", "Failed", "Stopped"))
LOST, READ_ONLY = "LostReplicaStructureWarning", "NoWriteableMasterStructureWarning"
UNMANAGED = {"DurabilityPolicy": "unmanaged"}


@pytest.fixture
def watch(server_binary, tmp_path):
    """Provide a function that starts a cluster of three, a node with more settings, and Prometheus."""
    with ExitStack() as stack:

        def start(semi_sync="", **settings):
            spec = {"semi_sync": semi_sync} if semi_sync else {}
            cluster = stack.enter_context(self_healing_cluster(server_binary, **spec))
            commit(cluster.servers[0])
            cluster.start_node(**SETTINGS | settings)
            dba = stack.enter_context(on_call(cluster, tmp_path))
            cluster.await_record() if "DurabilityPolicy" in settings else cluster.wait_settled()
            dba.all_is_well()
            return dba, cluster, *cluster.servers

        yield start


def write_on_replica(replica, statement, *, is_logged):
    """Write as an administrator, without making the replica look writable."""
    lock = [] if replica.flavour.name == "mariadb" else ["SET GLOBAL super_read_only = 0"]
    replica.execute(f"SET sql_log_bin = {int(is_logged)}", *lock, statement)


def cause_duplicate_key(master, replica):
    write_on_replica(replica, "INSERT INTO app.written VALUES (1, 1)", is_logged=False)
    master.execute("INSERT INTO app.written VALUES (1, 2)")


@pytest.mark.essential_cases("mariadb")
def test_a_duplicate_key_is_repaired_by_a_rebuild(watch):
    dba, cluster, master, replica, _ = watch()
    cause_duplicate_key(master, replica)
    section = dba.is_told("warning", FAILED, replica, "duplicate key", "error 1062", "Duplicate entry '1'")
    assert "inject" not in section and "skip" not in section
    cluster.supervise(replica)
    assert "rebuild" in dba.follow(section).args
    dba.sees_the_end(FAILED, replica)
    dba.all_is_well()
    assert replica.query("SELECT port FROM app.written WHERE id = 1") == [{"port": 2}]


def test_a_password_in_a_failed_statement_is_shown_nowhere(watch):
    dba, cluster, master, replica, _ = watch()
    write_on_replica(replica, "CREATE USER bob", is_logged=False)
    master.execute("CREATE USER bob IDENTIFIED BY 'S3cretPw'")
    dba.is_told("warning", FAILED, replica, "CREATE USER", "IDENTIFIED …")
    shown = dba.show("shop", "--json").stdout + str(cluster.node.api("problems"))
    assert "IDENTIFIED" in shown and "S3cretPw" not in shown and "IDENTIFIED WITH" not in shown


def test_a_replica_that_skipped_a_transaction_is_no_donor_and_the_last_choice(watch):
    dba, cluster, master, replica, other = watch()
    run_command(cluster, "register-candidate", "-i", replica.key, "-R", "prefer")
    cause_duplicate_key(master, replica)
    cluster.until(lambda: not cluster.source_of(replica))
    assert "differs-from-master" in run_command(cluster, "skip-query", "-i", replica.key, "--dry-run").stdout
    run_command(cluster, "skip-query", "-i", replica.key)
    code = "SkippedTransactionStructureWarning"
    section = dba.is_told("warning", code, replica, "has skipped a transaction")
    assert dba.page()["Successor"]["InstanceKey"]["Port"] == other.port
    refused = cluster.client("rebuild", "-i", other.key, "-d", replica.key, "--dry-run")
    assert "is tagged differs-from-master" in refused.stderr
    cluster.supervise(replica)
    dba.follow(section)
    cluster.until(lambda: "differs" not in run_command(cluster, "tags", "-i", replica.key).stdout, 100)
    dba.sees_the_end(code, replica)
    dba.all_is_well()
    assert dba.page()["Successor"]["InstanceKey"]["Port"] == replica.port


def test_a_dead_replica_leaves_a_failover_that_would_block_writes(watch, webhook_receiver):
    address, messages = webhook_receiver
    dba, cluster, master, replica, _ = watch(WebhookURL=address, WebhookFindings=True)
    replica.kill()
    assert "Remedy: start it" in dba.is_told("warning", DOWN, replica, "unreachable")
    dba.is_told("warning", "FailoverWouldBlockWritesStructureWarning", master, "its commits would hang")
    successor = dba.page()["Successor"]
    assert (successor["Outcome"], successor["Loss"]) == ("loss", "but writes would hang")
    replica.start()
    dba.sees_the_end(DOWN, replica)
    dba.all_is_well()

    def sent():
        return [message["type"] for message in messages if message["data"].get("code") == DOWN]

    cluster.until(lambda: sent() == ["finding.began", "finding.ended"])


def test_an_old_master_is_reported_until_it_has_rejoined(watch):
    dba, cluster, old, *_ = watch()
    old.kill()
    cluster.master()
    cluster.until(lambda: any(entry["IsSuccessful"] for entry in cluster.node.api("audit-recovery")))
    run_command(cluster, "ack-all-recoveries", "-r", "reviewed")
    assert "Remedy: start it" in dba.is_told("warning", LOST, old, "the old master")
    run_command(cluster, "end-downtime", "-i", old.key)
    assert "DeadMaster" not in cluster.findings(old) + dba.show("shop").stdout
    assert not dba.query('orchestray_problems{code!~".*StructureWarning"}')
    old.start()
    dba.follow(dba.is_told("warning", "DeposedMasterStructureWarning", old))
    dba.sees_the_end("DeposedMasterStructureWarning", old)
    dba.all_is_well()


def test_a_failback_by_hand_leaves_no_writable_server(watch):
    dba, cluster, old, *replicas = watch(**UNMANAGED)
    old.kill()
    new = cluster.master()
    cluster.until(lambda: any(entry["IsSuccessful"] for entry in cluster.node.api("audit-recovery")))
    run_command(cluster, "ack-all-recoveries", "-r", "reviewed")
    old.start()
    cluster.node.wait_for_log(f"deposed .*{old.key}", 30)
    old.execute("SET GLOBAL read_only = 0")
    cluster.until(lambda: not is_writable(old))
    new.execute("SET GLOBAL read_only = 1")
    for replica in replicas:
        follow(cluster, replica, old)
    cluster.node.wait_for_log(f"{old.key} is the new master", 30)
    section = dba.is_told("critical", READ_ONLY, old)
    assert "'Severity': 'critical'" in cluster.findings(old)
    dba.follow(section, "set-writeable")
    dba.sees_the_end(READ_ONLY, old)
    dba.all_is_well()
    rows = commit(old)
    cluster.until(lambda: rows <= rows_of(new))
    assert dba.page()["MasterKey"]["Port"] == old.port


def test_split_brain_is_critical_and_shown_as_one_cluster(watch):
    dba, cluster, master, rival, _ = watch(**UNMANAGED, RecoverMasterClusterFilters=[])
    rival.kill()
    cluster.node.wait_for_log(f"{rival.key}: connection refused", 30)
    master.restart()
    wait_for_finding(cluster, master, READ_ONLY)
    dba.follow(dba.is_told("critical", READ_ONLY, master))
    dba.sees_the_end(READ_ONLY, master)
    with cluster.node_down():
        rival.start()
        detach(rival)
        rival.execute("SET GLOBAL read_only = 0")
        commit(rival)
    code = "SecondWriterStructureWarning"
    section = dba.is_told("critical", code, rival)
    assert (
        "'Severity': 'critical'" in cluster.findings(master)
        and "add a replica" not in dba.show("shop").stdout
    )
    dba.follow(section)
    dba.sees_the_end(code, rival)
    cluster.supervise(rival)
    dba.follow(dba.is_told("warning", "DetachedMemberStructureWarning", rival))
    cluster.until(lambda: cluster.source_of(rival) == master.port and rows_of(rival) == rows_of(master), 100)
    dba.all_is_well()


def test_a_stopped_replica_is_started(watch):
    dba, _, _, replica, _ = watch()
    execute(replica, "STOP REPLICA SQL_THREAD")
    dba.follow(dba.is_told("warning", STOPPED, replica, "the SQL thread"))
    dba.sees_the_end(STOPPED, replica)
    dba.all_is_well()


def test_a_writable_replica_is_reported_outside_the_recovery_filters_too(watch):
    dba, _, _, replica, _ = watch(RecoverMasterClusterFilters=[])
    replica.execute("SET GLOBAL read_only = 0")
    dba.follow(dba.is_told("warning", "WritableReplicaStructureWarning", replica))
    dba.sees_the_end("WritableReplicaStructureWarning", replica)
    dba.all_is_well()


def test_errant_transactions_are_located_and_removed(watch):
    dba, cluster, master, replica, _ = watch()
    write_on_replica(replica, "INSERT INTO app.written VALUES (1, 1)", is_logged=True)
    section = dba.is_told("warning", "ErrantGTIDStructureWarning", replica, "errant transaction")
    (newest,) = replica.query("SHOW BINARY LOGS")[-1:]
    assert dba.follow(section, "locate-gtid-errant").stdout.split() == [newest["Log_name"]]
    cluster.supervise(replica)
    dba.follow(section, "rebuild")
    dba.sees_the_end("ErrantGTIDStructureWarning", replica)
    dba.all_is_well()
    assert rows_of(replica) == rows_of(master)


def test_a_locked_replica_lags(watch):
    dba, cluster, master, replica, _ = watch(ReasonableReplicationLagSeconds=2)
    with closing(connect(replica, cluster.topology.accounts.application)) as report:
        report.cursor().execute("BEGIN")
        report.cursor().execute("SELECT * FROM app.written")
        master.execute("ALTER TABLE app.written COMMENT 'new'")
        assert "a lock" in dba.is_told("warning", "ReplicaLaggingStructureWarning", replica, "s behind")
    dba.sees_the_end("ReplicaLaggingStructureWarning", replica)
    dba.all_is_well()


def test_a_wrong_replication_password_is_named(watch):
    dba, cluster, _, replica, _ = watch()

    def set_password(password):
        change = f"CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD = '{password}'"
        execute(replica, "STOP REPLICA", change, "START REPLICA")

    set_password("not-this-one")
    section = dba.is_told("warning", FAILED, replica, "access denied", "error 1045")
    set_password(cluster.topology.accounts.replication.password)
    dba.follow(section)
    dba.sees_the_end(FAILED, replica)
    dba.all_is_well()


def test_hanging_commits_make_the_cluster_unwritable(watch):
    dba, cluster, master, *replicas = watch()
    run_command(cluster, "begin-downtime", "-i", replicas[0].key, "-r", "hides nothing critical")
    for replica in replicas:
        replica.kill()
    code = "SemiSyncCommitsBlockedStructureWarning"
    section = dba.is_told("critical", code, master, "will hang")
    assert [row["value"][1] for row in dba.query("orchestray_cluster_writable")] == ["0"]
    dba.follow(section)
    commit(master)
    dba.sees_the_end(code, master)
    dba.is_told("critical", "UnprotectedMasterStructureWarning", master)
    for replica in replicas:
        replica.start()
    dba.all_is_well()


def test_a_fallback_to_asynchronous_commits_is_critical(watch):
    dba, cluster, master, *replicas = watch("lossless", **UNMANAGED)
    execute(master, "SET GLOBAL rpl_semi_sync_source_timeout = 200")
    for replica in replicas:
        execute(replica, "STOP REPLICA IO_THREAD")
    commit(master)
    code = "NotEnoughValidSemiSyncReplicasStructureWarning"
    dba.is_told("critical", code, master, "semi-sync has timed out")
    for part in dba.show("shop").stdout.split("\n\n"):
        if f"  {STOPPED}\n" in part:
            dba.follow(part)
    cluster.until(lambda: commit(master) and dba.page()["Severity"] == "info")
    dba.sees_the_end(code, master)


@pytest.mark.parametrize("server_binary", ["mysqld"], indirect=True)
def test_offline_mode_is_not_mistaken_for_missing_replicas(watch):
    dba, cluster, master, *replicas = watch(ReasonableLockedSemiSyncMasterSeconds=1)
    master.execute("SET GLOBAL offline_mode = ON")
    code = "MasterRejectsClientsStructureWarning"
    section = dba.is_told("critical", code, master, "SET GLOBAL offline_mode = OFF")
    assert "SemiSync" not in cluster.findings(master).partition("IsDowntimed")[0] + dba.show("shop").stdout
    assert "LockedSemiSync" not in cluster.node.log_text and "disable-semi-sync" not in cluster.node.log_text
    master.execute(section.partition("run ")[2].partition(" there")[0])
    dba.sees_the_end(code, master)
    for replica in replicas:
        if not cluster.source_of(replica):
            run_command(cluster, "restart-replica", "-i", replica.key, "--force")
    dba.all_is_well()


def test_a_replica_with_a_full_disk_waits_for_space(server_binary, tmp_path):
    if reason := why_no_disk():
        pytest.skip(reason)
    with self_healing_cluster(server_binary) as cluster:
        master, replica, _ = cluster.servers
        with small_disk(replica, "relay-log") as disk:
            master.execute("CREATE TABLE app.big (id INT PRIMARY KEY, t LONGTEXT)")
            cluster.start_node(**SETTINGS).wait_settled()
            with on_call(cluster, tmp_path) as dba:
                (disk / "other").write_bytes(bytes(2**21))
                master.execute(
                    *(f"INSERT INTO app.big VALUES ({row}, REPEAT('x', 200000))" for row in range(7))
                )
                dba.is_told("warning", FAILED, replica, "waiting for disk space")
                (disk / "other").unlink()
                dba.sees_the_end(FAILED, replica)


def test_a_lossless_refusal_does_not_advise_starting_a_replica_that_cannot_help(watch):
    dba, cluster, master, holder, _ = watch()
    holder.execute("SET GLOBAL sync_relay_log = 10000")
    cluster.node.api(f"refresh/{holder.host}/{holder.port}")
    lose_five_rows(cluster)
    code = "DeadMasterAndSomeReplicas"
    cluster.until(lambda: f"starting {holder.key} cannot" in dba.show("shop").stdout)
    section = dba.is_told("critical", code, master, f"start the master {master.key}")
    preview = run_command(cluster, "force-master-failover", "-i", master.key, "--accept-loss", "--dry-run")
    assert f"at risk: {holder.key} may have the only copy of committed writes" in preview.stdout
    dba.follow(section)
    dba.sees_the_end(code, master)
    assert cluster.master()


def assert_quiet(dba, since, mark):
    """Assert that no alert has been pending for longer than a poll or two, and that nothing was logged."""
    time.sleep(6)
    window = f"{time.monotonic() - since:.0f}s"
    assert not dba.alerts(f"count_over_time(ALERTS[{window}]) > 3"), dba.cluster.diagnostics()
    assert " analysis " not in dba.cluster.node.log_text[mark:]
    assert dba.show("shop").returncode == 0


def test_planned_work_and_a_delayed_replica_raise_no_alert(server_binary, tmp_path):
    with self_healing_cluster(server_binary, 3) as cluster:
        first, second, third, delayed = cluster.servers
        execute(delayed, "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "START REPLICA")
        cluster.start_node(**SETTINGS, ReasonableReplicationLagSeconds=5).wait_settled([second, third])
        cluster.write(1, pause=0.3)
        with on_call(cluster, tmp_path) as dba:
            dba.all_is_well()
            time.sleep(4)  # the end of what was found during the start is logged
            since, mark = time.monotonic(), len(cluster.node.log_text)
            take_over(cluster, first, second)
            assert_quiet(dba, since, mark)

            run_command(cluster, "begin-downtime", "-i", third.key, "-r", "restart")
            third.stop()
            assert_quiet(dba, since, mark)
            third.start()
            cluster.until(lambda: cluster.source_of(third))
            run_command(cluster, "end-downtime", "-i", third.key)
            cluster.wait_settled([first, third])

            since = time.monotonic()
            cluster.supervise(first, delay=5)
            run_command(cluster, "rebuild", "-i", first.key, "--confirm")
            cluster.until(lambda: cluster.operations("rebuild")[0]["State"] == "done", 100)
            assert_quiet(dba, since, mark)
            assert not dba.query(
                f"min_over_time(orchestray_cluster_writable[{time.monotonic() - since:.0f}s]) == 0"
            )
            assert "record-durability" not in cluster.node.log_text


def test_a_standby_raises_no_alert(server_binary, tmp_path):
    with with_external_source(server_binary) as (cluster, source):
        cluster.servers[0].execute("SET GLOBAL read_only = 1")
        cluster.start_node(**source.settings | SETTINGS)
        with on_call(cluster, tmp_path) as dba, source.busy():
            dba.all_is_well()
            time.sleep(4)
            assert_quiet(dba, time.monotonic(), len(cluster.node.log_text))
            assert not dba.query("orchestray_cluster_writable == 0")
