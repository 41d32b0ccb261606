"""MySQL 5.7, 8.0 and 8.4 under a real node: the documented grants, the advice, and rolling upgrades."""

import re
import subprocess

import pytest

from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.changes.healing import self_healing_cluster
from tests.support.paths import ROOT

long = pytest.mark.long
DOCS = ROOT / "docs"


def documented_statements(page, after):
    """Return the statements in the first indented block that follows the text ``after`` on a docs page."""
    text = (DOCS / page).read_text(encoding="utf-8").partition(after)[2]
    block = re.sub(r"--.*", "", re.search(r"\n\n((?: {4}.*\n)+)", text)[1])
    return [" ".join(statement.split()) for statement in block.split(";") if statement.strip()]


def run_successfully(cluster, command, *arguments):
    done = cluster.client(command, *arguments)
    assert done.returncode == 0, done.stderr + cluster.diagnostics()
    return done


def follow_semi_sync_advice(cluster, master):
    def advice():
        cluster.node.api(f"refresh/{master.host}/{master.port}")
        return set(re.findall(r"SET (?:PERSIST|GLOBAL) rpl_semi_sync_\w+ = \w+", cluster.findings(master)))

    for replica in cluster.topology.replicas:
        statements = ("SET GLOBAL rpl_semi_sync_replica_enabled = 1", "STOP REPLICA", "START REPLICA")
        replica.execute(*map(replica.flavour.to_dialect, statements))
    for _ in ("enable it", "remove the timeout"):
        master.execute(*cluster.until(advice))
    cluster.until(lambda: cluster.rehearsal(master)["Loss"]["IsLossless"])


@long
@pytest.mark.parametrize("version", ["5.7", "8.0.19", "8.0", "8.4"])
def test_relocation_takeover_failover_and_rejoin_work_with_the_documented_grants(version):
    with self_healing_cluster(find_mysqld(version)) as cluster:
        old, new, other = cluster.servers
        introduction = "On MySQL 5.7" if version == "5.7" else "Create it on the master"
        _, *grants = documented_statements("start/servers.md", introduction)
        old.execute("REVOKE ALL, GRANT OPTION FROM orchestray", *grants)
        cluster.synchronise()
        cluster.start_node(
            DurabilityPolicy="unmanaged",
            RejoinPolicy="auto",
            ReplicationCredentialsQuery="",
            InstancePollSeconds=1,
        )
        follow_semi_sync_advice(cluster, old)
        cluster.write()
        for source in (new, old):
            run_successfully(cluster, "relocate", "-i", other.key, "-d", source.key)
            assert cluster.source_of(other) == source.port
        run_successfully(cluster, "graceful-master-takeover-auto", "-i", old.key, "-d", new.key)
        cluster.wait_for_write()
        cluster.assert_no_data_loss()
        cluster.until(
            lambda: (
                cluster.rehearsal(new)["Loss"]["IsLossless"]
                and cluster.rehearsal(new)["SuccessorKey"]["Port"]
            )
        )
        new.kill()
        third = cluster.master()
        new.start()
        cluster.until(lambda: cluster.source_of(new) == third.port)
        third.execute("INSERT INTO app.written VALUES (-1, 0)")
        cluster.assert_no_data_loss()
        assert "account lacks" not in cluster.node.log_text


@long
@pytest.mark.parametrize("version", ["8.0.19", "8.0", "8.4"])
def test_a_crashed_master_is_rebuilt_by_cloning(version):
    with self_healing_cluster(find_mysqld(version)) as cluster:
        old = cluster.start_node().wait_settled()
        cluster.write()
        cluster.crash_with_unreplicated_commit(old)
        cluster.wait_for_write()
        cluster.supervise()
        cluster.wait_settled(seconds=90)
        assert cluster.operations("rebuild")
        cluster.assert_no_data_loss()


def upgrade(server, server_binary):
    server.execute("SET GLOBAL innodb_fast_shutdown = 0")
    server.stop()
    server.use(server_binary)
    server.options |= server_binary.flavour.healing_settings
    server.start(120)


def switch_to_caching_sha2_passwords(cluster, master):
    accounts = cluster.topology.accounts
    for replica in set(cluster.servers) - {master}:
        replica.execute("STOP SLAVE IO_THREAD", "CHANGE MASTER TO GET_MASTER_PUBLIC_KEY = 1", "START SLAVE")
    for server in cluster.servers:  # on each server, because an empty password arrives expired if replicated
        server.execute(
            "SET sql_log_bin = 0, GLOBAL super_read_only = 0",
            "ALTER USER root@localhost IDENTIFIED WITH caching_sha2_password BY ''",
            "ALTER USER root@localhost IDENTIFIED BY ''",  # the previous statement left it expired
            f"SET GLOBAL super_read_only = {int(server is not master)}",
        )
    master.execute(
        *(
            f"ALTER USER {account.user} IDENTIFIED WITH caching_sha2_password BY '{account.password}'"
            for account in (accounts.orchestray, accounts.replication, accounts.application)
        ),
    )
    cluster.wait_settled()


@long
@pytest.mark.parametrize(
    ("find", "versions"),
    [(find_mysqld, ("5.7", "8.0", "8.4", "9")), (find_mariadbd, ("10.5", "10.11", "11.8"))],
    ids=["mysql", "mariadb"],
)
def test_a_rolling_upgrade_in_place_under_load_loses_no_data(find, versions):
    with self_healing_cluster(find(versions[0])) as cluster:
        master = cluster.start_node(RejoinPolicy="auto").wait_settled()
        cluster.write()
        for version in versions[1:]:
            for replica in set(cluster.servers) - {master}:
                upgrade(replica, find(version))
                cluster.wait_settled()
            stderr = run_successfully(cluster, "graceful-master-takeover-auto", "-i", master.key).stderr
            assert str(master.key) in stderr and "LowerReplicaVersionAllowed" in stderr
            cluster.wait_for_write()
            assert master.variable("read_only") == "1" and not cluster.source_of(master)
            cluster.until(lambda old=master: "DeposedMaster" in cluster.findings(old))
            upgrade(master, find(version))
            master = cluster.wait_settled(seconds=90)
            if version == "8.0":
                switch_to_caching_sha2_passwords(cluster, master)
        assert all(server.variable("version").startswith(versions[-1]) for server in cluster.servers)
        cluster.assert_no_data_loss()


@long
@pytest.mark.parametrize("is_allowed", [False, True])
def test_a_newer_replica_is_not_preferred_in_a_failover(is_allowed):
    with self_healing_cluster(find_mysqld("5.7"), 3) as cluster:
        master, newer, *older = cluster.servers
        upgrade(newer, find_mysqld("8.0"))
        cluster.start_node(LowerReplicaVersionAllowed=is_allowed).wait_settled()
        dry_run = cluster.client("relocate", "-i", older[0].key, "-d", newer.key, "--dry-run")
        assert ("LowerReplicaVersionAllowed" in dry_run.stderr) != is_allowed
        cluster.write()
        master.kill()
        cluster.wait_for_write()
        new = cluster.wait_settled(set(cluster.running) - {cluster.master()})
        assert new in older or is_allowed
        cluster.assert_no_data_loss()


@long
@pytest.mark.parametrize("version", ["5.7", "8.0", ""])
def test_the_documented_migration_from_pseudo_gtid_to_gtid_works(version):
    with self_healing_cluster(find_mysqld(version)) as cluster:
        master, *replicas = cluster.servers
        cluster.synchronise()
        for replica in replicas:
            change = (
                "STOP REPLICA",
                "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0",
                "START REPLICA",
            )
            replica.execute(
                *map(replica.flavour.to_dialect, change),
                f"SET GLOBAL super_read_only = {int(version != '5.7')}",
            )
        for mode in ("ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF"):
            for server in cluster.servers:
                server.execute(f"SET GLOBAL gtid_mode = {mode}")
        cluster.start_node(
            DurabilityPolicy="unmanaged", DetectPseudoGTIDQuery="SELECT 1", InstancePollSeconds=1
        )
        cluster.until(lambda: "does not use Pseudo-GTID" in cluster.findings(master))
        for statement in documented_statements("reference/versions.md", "MySQL can switch"):
            for server in cluster.servers:
                server.execute(statement)
        for replica in replicas:
            run_successfully(cluster, "enable-gtid", "-i", replica.key)
        cluster.until(lambda: "NoFailoverSupport" not in cluster.findings(master))


@long
def test_a_binlog_reader_is_not_listed_as_a_replica(tmp_path):
    """It connects from a different address than the replica, so discovery would have to guess its port."""
    server_binary = find_mysqld("8.0")
    with self_healing_cluster(server_binary, 1) as cluster:
        master, account = cluster.topology.master, cluster.topology.accounts.replication
        command = [
            server_binary.path.with_name("mysqlbinlog"), "--no-defaults", "-R", "--stop-never", "--raw",
            "--bind-address=127.0.0.9", f"-h{master.host}", f"-P{master.port}", f"-u{account.user}",
            f"-p{account.password}", "--connection-server-id=9", "binlog.000001",
        ]  # fmt: skip
        with subprocess.Popen(command, cwd=tmp_path) as reader:
            try:
                cluster.until(lambda: "127.0.0.9" in str(master.query("SHOW PROCESSLIST")))
                cluster.start_node().wait_settled()
                assert "127.0.0.9" not in str(cluster.node.instances()) + cluster.node.log_text
            finally:
                reader.kill()


@long
def test_gtid_only_is_copied_to_a_demoted_master_on_8_0():
    with self_healing_cluster(find_mysqld("8.0"), 1) as cluster:
        old, new = cluster.servers
        change = "CHANGE REPLICATION SOURCE TO GTID_ONLY = 1, REQUIRE_ROW_FORMAT = 1"
        new.execute("STOP REPLICA", change, "START REPLICA")
        cluster.start_node(DurabilityPolicy="unmanaged")

        run_successfully(cluster, "graceful-master-takeover-auto", "-i", old.key, "-d", new.key)

        (row,) = old.query("SELECT GTID_ONLY FROM performance_schema.replication_connection_configuration")
        assert row["GTID_ONLY"] == "1"
