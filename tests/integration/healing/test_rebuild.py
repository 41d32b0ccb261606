"""Rebuilds on real servers: with CLONE on MySQL, and with the shipped example hook on MariaDB."""

import signal
from contextlib import suppress

import pytest

from services.sandbox.accounts import account_statements
from services.sandbox.server import MySQLServer
from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.promises import check_speed

long = pytest.mark.long
WITH_PROGRESS = {"performance-schema": "ON"}


def wait_for_rebuild_end(cluster):
    return cluster.until(
        lambda: next(
            (operation for operation in cluster.operations("rebuild")[:1] if operation["State"] != "running"),
            None,
        ),
        60,
    )


def rebuild_refusal(cluster, target, *more):
    done = cluster.client("rebuild", "-i", target.key, *more)
    assert done.returncode == 1, done.stdout
    return done.stderr


def start_slow_rebuild(cluster, target, donor):
    """Start a throttled rebuild of a server with 128 MiB of data, and return its UID.

    CLONE checks its bandwidth only every 100 ms, in which it can copy an almost empty server.
    """
    cluster.master().execute(
        "CREATE TABLE app.ballast (id SERIAL, payload LONGBLOB)",
        *["INSERT INTO app.ballast (payload) VALUES (REPEAT('x', 8 << 20))"] * 16,
        timeout_seconds=30,
    )
    cluster.synchronise()
    target.execute("SET GLOBAL clone_max_data_bandwidth = 1, GLOBAL clone_max_concurrency = 1")
    uid = cluster.client("rebuild", "-i", target.key, "-d", donor.key, "--confirm").stdout.split()[-1]
    cluster.until(lambda: "% of" in cluster.client("operation", "--uid", uid).stdout)
    return uid


def is_cloning(server):
    """Check clone_status, because the process list stops showing the CLONE statement partway through."""
    return bool(server.query("SELECT 1 FROM performance_schema.clone_status WHERE STATE = 'In Progress'"))


@pytest.mark.long
@pytest.mark.essential_cases("mysql")
def test_a_master_that_crashed_under_load_is_rebuilt(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        hook = f'echo "$ORC_REBUILD_PORT $ORC_DONOR_PORT $ORC_EXTRA_GTIDS" > {tmp_path}/told'
        old = cluster.start_node(PreRebuildProcesses=[hook]).wait_settled()
        cluster.write()
        cluster.crash_with_unreplicated_commit(old)
        cluster.wait_for_write()
        cluster.supervise()
        new = cluster.wait_settled()
        cluster.assert_no_data_loss()
        assert cluster.operations("rebuild"), cluster.diagnostics()
        target, donor, extra = (tmp_path / "told").read_text().split()
        assert int(target) == old.port and int(donor) not in (old.port, new.port)
        audit = str(cluster.node.api(f"audit/instance/{old.host}/{old.port}"))
        assert f"not on the master: {extra}" in audit
        assert cluster.topology.accounts.orchestray.password not in audit + cluster.node.log_text


@long
@pytest.mark.parametrize(
    "why", ["may have been written after the failover", "was not lossless", "failed or was vetoed"]
)
def test_no_automatic_rebuild_if_writes_may_be_lost_or_a_hook_vetoes_it(server_binary, why):
    with self_healing_cluster(server_binary) as cluster:
        old, veto = cluster.topology.master, ["false"] if "vetoed" in why else []
        if "lossless" in why:
            cluster.start_node(DurabilityPolicy="unmanaged").node.wait_settled(old, cluster.topology.replicas)
        else:
            cluster.start_node(PreRebuildProcesses=veto).wait_settled()
        cluster.crash_with_unreplicated_commit(old)
        cluster.node.wait_for_log("promoted .* in place of")
        if "after" in why:
            old.options["skip-networking"] = "ON"
            old.start()
            old.execute("SET GLOBAL read_only = 0", "INSERT INTO app.written VALUES (1, 1)")
            del old.options["skip-networking"]
        old.restart()
        cluster.node.wait_for_log(
            f"cannot rejoin automatically.*{why}.*-c rebuild -i {old.key} --confirm", 30
        )
        assert old.query("SELECT id FROM app.written")


def _failing(command, error):
    """Return a site's `remote`, on which a command fails once the copy has begun."""
    fails = f"[ ! -d $datadir.rebuild ] || {{ echo {error} >&2; return 1; }}"
    return f'remote() {{ case $2 in *{command}*) {fails};; esac; sh -c "$2"; }}'


@long
def test_a_failed_script_reports_its_own_error_and_not_the_backups_log(mariadbd):
    faults = {
        "not loaded": "stop_server() { echo 'Unit mariadb.service not loaded' >&2; false; }",
        "No space left": _failing("'mbstream -x'", "No space left"),
        "Too many connections": _failing("gtid_binlog_state", "Too many connections"),
    }
    with self_healing_cluster(mariadbd, 1) as cluster:
        cluster.start_node(DurabilityPolicy="unmanaged").await_record(*cluster.servers)
        site = cluster.topology.folder / "site.sh"
        working = site.read_text()
        for cause, fault in faults.items():
            site.write_text(f"{working}rm -rf $datadir.rebuild\n{fault}\n")
            assert cause in rebuild_refusal(cluster, cluster.servers[1], "--confirm", "--wait")


@long
def test_two_rebuilds_from_one_donor_take_turns(mysqld):
    with self_healing_cluster(mysqld, 3) as cluster:
        master, donor, *targets = cluster.servers
        cluster.start_node().wait_settled()
        cluster.supervise()
        for target in targets:
            assert cluster.client("rebuild", "-i", target.key, "-d", donor.key, "--confirm").returncode == 0
        cluster.until(
            lambda: [operation["State"] for operation in cluster.operations("rebuild")] == ["done"] * 2, 90
        )
        assert cluster.wait_settled() is master
        assert "Too many concurrent" not in cluster.node.log_text


@long
def test_a_server_is_rebuilt_from_a_donor_with_a_plugin_that_it_has_not_loaded(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        _, donor, target = cluster.servers
        donor.execute("SET GLOBAL super_read_only = 0", "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'")
        cluster.start_node().wait_settled()
        cluster.supervise()
        unconfirmed = cluster.client("rebuild", "-i", target.key, "-d", donor.key)
        assert "must have auth_socket.so" in unconfirmed.stderr

        done = cluster.client("rebuild", "-i", target.key, "-d", donor.key, "--confirm")

        assert done.returncode == 0, done.stderr
        assert wait_for_rebuild_end(cluster)["State"] == "done"


@long
def test_unsafe_rebuilds_are_refused_and_an_empty_server_is_provisioned(mysqld):
    with self_healing_cluster(mysqld, 2, below_last=1) as cluster:
        master, first, middle, _ = cluster.servers
        cluster.start_node().wait_settled({first, middle})
        assert "is a master" in rebuild_refusal(cluster, master, "--confirm")
        assert "has replicas" in rebuild_refusal(cluster, middle, "--confirm")
        assert "--confirm" in rebuild_refusal(cluster, first)
        assert "using CLONE" in cluster.client("rebuild", "-i", first.key, "--dry-run").stdout
        assert not cluster.operations("rebuild")

        flavour = mysqld.flavour
        new = MySQLServer(mysqld, cluster.topology.folder / "new", die_with_parent=True)
        try:
            new.start()
            new.execute(
                *account_statements(cluster.topology.accounts, flavour.grants), "CREATE DATABASE precious"
            )
            request = new, "-d", first.key, "--confirm"
            assert "grant SHOW VIEW" in rebuild_refusal(cluster, *request)
            new.execute("GRANT SHOW VIEW ON *.* TO orchestray")
            assert "precious" in rebuild_refusal(cluster, *request)
            new.execute("DROP DATABASE precious")
            message = rebuild_refusal(cluster, *request)
            assert "lacks the clone plugin" in message and "CLONE_ADMIN, BACKUP_ADMIN ON *.*" in message
            new.execute("GRANT CLONE_ADMIN ON *.* TO orchestray")
            new.options = dict(first.options)
            new.restart()
            assert cluster.client("rebuild", "-i", new.key, *request[1:]).returncode == 0
            cluster.until(lambda: not new.is_running)
            cluster.node.wait_for_log("without a supervisor, start it manually")
            new.start()
            cluster.servers.append(new)
            cluster.wait_settled({first, middle, new})
            cluster.node.wait_for_log(f"cluster {new.key} was removed")
        finally:
            new.kill()


@long
def test_a_clone_delays_no_failover_and_can_be_cancelled_and_repeated(mysqld):
    with self_healing_cluster(mysqld, 3, options=WITH_PROGRESS) as cluster:
        master, donor, other, target = cluster.servers
        cluster.start_node().wait_settled()
        cluster.write()
        uid = start_slow_rebuild(cluster, target, donor)
        master.kill()
        check_speed(cluster.wait_for_write(), 1.5)
        assert is_cloning(target)
        cluster.client("cancel-operation", "--uid", uid)
        assert f"-c rebuild -i {target.key} --confirm" in str(wait_for_rebuild_end(cluster)["Errors"])
        cluster.until(lambda: not is_cloning(target), 10)
        target.execute("SET GLOBAL clone_max_data_bandwidth = 0")
        cluster.supervise(target)
        assert cluster.client("rebuild", "-i", target.key, "--confirm").stderr == ""
        cluster.wait_settled({donor, other, target} - {cluster.master([donor, other])})
        cluster.assert_no_data_loss()


@long
def test_a_rebuild_stops_waiting_for_a_server_that_is_forgotten(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        target = cluster.servers[-1]
        cluster.start_node().wait_settled()
        cluster.client("rebuild", "-i", target.key, "--confirm")
        cluster.node.wait_for_log("still waiting after 15 s: .* wait for mysqld to restart", 90)

        cluster.client("forget", "-i", target.key)

        assert f"cancelled by the removal of {target.key}" in str(wait_for_rebuild_end(cluster)["Errors"])


@pytest.mark.with_ray
@long
def test_the_next_leader_completes_a_rebuild_and_restores_the_delay(mysqld):
    with self_healing_cluster(mysqld, options=WITH_PROGRESS) as cluster:
        master, donor, target = cluster.servers
        target.execute(
            "STOP REPLICA",
            "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 1, SOURCE_CONNECT_RETRY = 7",
            "START REPLICA",
        )
        cluster.start_node().wait_settled({donor})
        cluster.supervise(target)
        start_slow_rebuild(cluster, target, donor)
        cluster.node.actor("leader").signal(signal.SIGKILL)
        target.execute("SET GLOBAL clone_max_data_bandwidth = 0")
        assert wait_for_rebuild_end(cluster)["State"] == "done", cluster.diagnostics()
        (channel,) = target.query("SHOW REPLICA STATUS")
        assert (cluster.source_of(target), channel["SQL_Delay"], channel["Connect_Retry"]) == (
            master.port,
            1,
            7,
        )


@long
def test_a_rebuild_ends_when_its_target_crashes_during_the_clone(mysqld):
    with self_healing_cluster(mysqld, options=WITH_PROGRESS) as cluster:
        master, donor, target = cluster.servers
        cluster.start_node().wait_settled()
        start_slow_rebuild(cluster, target, donor)
        target.kill()
        cluster.supervise(target)
        wait_for_rebuild_end(cluster)
        if cluster.source_of(target) != master.port:
            assert cluster.client("rebuild", "-i", target.key, "--confirm").stderr == ""
        cluster.wait_settled()
        assert (wait_for_rebuild_end(cluster)["State"], cluster.source_of(target)) == ("done", master.port)


@pytest.mark.with_ray
@long
def test_the_next_leader_waits_for_a_server_that_is_restarting_after_its_clone(mysqld):
    with self_healing_cluster(mysqld, options=WITH_PROGRESS) as cluster:
        master, donor, target = cluster.servers
        cluster.start_node().wait_settled()
        start_slow_rebuild(cluster, target, donor)
        leader = cluster.node.actor("leader")
        leader.signal(signal.SIGSTOP)
        target.execute("SET GLOBAL clone_max_data_bandwidth = 0")
        cluster.until(lambda: not target.is_running)
        with suppress(ProcessLookupError):  # the supervisor may have killed it already
            leader.signal(signal.SIGKILL)
        cluster.node.wait_for_log("leads with term 2")
        cluster.supervise(target, delay=5)  # longer than all attempts together
        assert wait_for_rebuild_end(cluster)["State"] == "done", cluster.operations("rebuild")
        cluster.until(lambda: cluster.source_of(target) == master.port)  # the policy restarts the IO thread


@long
def test_a_lost_replica_that_a_dba_has_stopped_is_left_alone(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, lost, *others = cluster.servers
        cluster.start_node().wait_settled()
        lost.kill()
        cluster.node.wait_for_log("no longer blocks failover", 20)
        master.kill()
        new = cluster.master(others)
        cluster.node.wait_for_log("promoted .* in place of")  # or the failover would still move it
        lost.options[f"skip-{cluster.replica}-start"] = "ON"
        lost.start()
        cluster.node.wait_for_log(f"-c rejoin -i {lost.key}` makes it", 20)
        assert not cluster.source_of(lost)
        assert cluster.client("rejoin", "-i", lost.key).stderr == ""
        assert cluster.source_of(lost) == new.port


@long
def test_a_lost_replica_rejoins_only_after_its_manual_downtime_ends(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, lost, *others = cluster.servers
        cluster.start_node().wait_settled()
        cluster.node.api(f"begin-downtime/{lost.host}/{lost.port}/dba/disks/1h")
        lost.kill()
        cluster.node.wait_for_log("no longer blocks failover", 20)
        master.kill()
        new = cluster.master(others)
        cluster.node.wait_for_log("promoted .* in place of")
        lost.start()
        cluster.node.wait_for_log(f"-c rejoin -i {lost.key}` makes it", 20)
        assert cluster.source_of(lost) != new.port
        cluster.node.api(f"end-downtime/{lost.host}/{lost.port}")
        cluster.until(lambda: cluster.source_of(lost) == new.port, 60)


@pytest.mark.long
def test_an_unmanaged_master_blocked_by_semi_sync_is_a_donor_only_once_it_is_disabled(mysqld):
    with self_healing_cluster(mysqld, replicas=1) as cluster:
        master, replica = cluster.servers
        replica.execute("STOP REPLICA")
        master.execute(
            "SET GLOBAL rpl_semi_sync_source_timeout = 4294967295, GLOBAL rpl_semi_sync_source_enabled = 1"
        )
        cluster.start_node(DurabilityPolicy="unmanaged", RejoinPolicy="none")
        cluster.await_record()
        refused = cluster.client("rebuild", "-i", replica.key, "--dry-run")
        assert f"`orchestray -c disable-semi-sync-master -i {master.key}`" in refused.stderr
        assert cluster.client("disable-semi-sync-master", "-i", master.key).returncode == 0
        assert cluster.client("rebuild", "-i", replica.key, "--dry-run").stderr == ""


@long
def test_an_interrupted_clone_is_not_repeated_on_another_server_at_the_same_address(mysqld):
    with self_healing_cluster(mysqld, options=WITH_PROGRESS) as cluster:
        _, donor, target = cluster.servers
        cluster.start_node().wait_settled()
        start_slow_rebuild(cluster, target, donor)
        target.kill()
        (target.data_directory / "auto.cnf").unlink()
        target.options["skip-networking"] = "ON"
        target.start()
        target.execute("SET GLOBAL read_only = 0", "CREATE DATABASE other", "CREATE TABLE other.own (id INT)")
        del target.options["skip-networking"]
        target.restart()
        assert wait_for_rebuild_end(cluster)["State"] != "done"
        assert "since the rebuild began" in str(cluster.operations("rebuild"))
        assert target.query("SHOW TABLES FROM other")
