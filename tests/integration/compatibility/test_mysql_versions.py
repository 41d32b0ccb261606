"""MySQL 5.7, 8.0 and 8.4 under a real node: the documented grants, the advice, and rolling upgrades."""

import re
import subprocess

import pytest

from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.changes.healing import healing
from tests.support.paths import ROOT

pytestmark = pytest.mark.timeout(600)  # with the download
long = pytest.mark.long
DOCS = ROOT / "docs"


def documented(page, after):
    """The statements of the first indented block after this text."""
    text = (DOCS / page).read_text(encoding="utf-8").partition(after)[2]
    block = re.sub(r"--.*", "", re.search(r"\n\n((?: {4}.*\n)+)", text)[1])
    return [" ".join(one.split()) for one in block.split(";") if one.strip()]


def succeeds(cluster, command, *arguments):
    done = cluster.client(command, *arguments)
    assert done.returncode == 0, done.stderr + cluster.story()
    return done


def follow_semi_sync_advice(cluster, master):
    def advice():
        cluster.node.api(f"refresh/{master.host}/{master.port}")
        return set(re.findall(r"SET (?:PERSIST|GLOBAL) rpl_semi_sync_\w+ = \w+", cluster.findings(master)))

    for one in cluster.topology.replicas:
        statements = ("SET GLOBAL rpl_semi_sync_replica_enabled = 1", "STOP REPLICA", "START REPLICA")
        one.execute(*map(one.flavour.to_dialect, statements))
    for _ in ("enable it", "remove the timeout"):
        master.execute(*cluster.until(advice))
    cluster.until(lambda: cluster.rehearsal(master)["Loss"]["IsLossless"])


@long
@pytest.mark.parametrize("version", ["5.7", "8.0.19", "8.0", "8.4"])
def test_tour(version):
    with healing(find_mysqld(version)) as cluster:
        old, new, other = cluster.servers
        _, *grants = documented("servers.md", "Create it on the master")
        grants = documented("servers.md", "On MySQL 5.7") if version == "5.7" else grants
        old.execute("REVOKE ALL, GRANT OPTION FROM orchestray", *grants)
        cluster.synchronise()
        cluster.watch(
            DurabilityPolicy="unmanaged",
            RejoinPolicy="auto",
            ReplicationCredentialsQuery="",
            InstancePollSeconds=1,
        )
        follow_semi_sync_advice(cluster, old)
        cluster.write()
        for source in (new, old):
            succeeds(cluster, "relocate", "-i", other.key, "-d", source.key)
            assert cluster.source_of(other) == source.port
        succeeds(cluster, "graceful-master-takeover-auto", "-i", old.key, "-d", new.key)
        cluster.resume()
        cluster.check_data()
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
        cluster.check_data()
        assert "account lacks" not in cluster.node.said


@long
@pytest.mark.parametrize("version", ["8.0.19", "8.0", "8.4"])
def test_a_crashed_master_is_cloned(version):
    with healing(find_mysqld(version)) as cluster:
        old = cluster.watch().settled()
        cluster.write()
        cluster.crash_with_extra(old)
        cluster.resume()
        cluster.supervise()
        cluster.settled(seconds=90)
        assert cluster.operations("rebuild")
        cluster.check_data()


def upgrade(server, program):
    server.execute("SET GLOBAL innodb_fast_shutdown = 0")
    server.stop()
    server.use(program)
    server.options |= program.flavour.healing_settings
    server.start(120)


def leave_native_passwords(cluster, master):
    accounts = cluster.topology.accounts
    for one in set(cluster.servers) - {master}:
        one.execute("STOP SLAVE IO_THREAD", "CHANGE MASTER TO GET_MASTER_PUBLIC_KEY = 1", "START SLAVE")
    for one in cluster.servers:  # locally: replicated, an empty password arrives expired
        one.execute(
            "SET sql_log_bin = 0, GLOBAL super_read_only = 0",
            "ALTER USER root@localhost IDENTIFIED WITH caching_sha2_password BY ''",
            "ALTER USER root@localhost IDENTIFIED BY ''",  # the former has left it expired
            f"SET GLOBAL super_read_only = {int(one is not master)}",
        )
    master.execute(
        *(
            f"ALTER USER {one.user} IDENTIFIED WITH caching_sha2_password BY '{one.password}'"
            for one in (accounts.orchestray, accounts.replication, accounts.application)
        ),
    )
    cluster.settled()


@long
@pytest.mark.parametrize(
    ("find", "versions"),
    [(find_mysqld, ("5.7", "8.0", "8.4", "9")), (find_mariadbd, ("10.5", "10.11", "11.8"))],
    ids=["mysql", "mariadb"],
)
def test_a_rolling_upgrade_in_place_under_load(find, versions):
    with healing(find(versions[0])) as cluster:
        master = cluster.watch(RejoinPolicy="auto").settled()
        cluster.write()
        for version in versions[1:]:
            for one in set(cluster.servers) - {master}:
                upgrade(one, find(version))
                cluster.settled()
            told = succeeds(cluster, "graceful-master-takeover-auto", "-i", master.key).stderr
            assert str(master.key) in told and "LowerReplicaVersionAllowed" in told
            cluster.resume()
            assert master.variable("read_only") == "1" and not cluster.source_of(master)
            cluster.until(lambda old=master: "DeposedMaster" in cluster.findings(old))
            upgrade(master, find(version))
            master = cluster.settled(seconds=90)
            if version == "8.0":
                leave_native_passwords(cluster, master)
        assert all(one.variable("version").startswith(versions[-1]) for one in cluster.servers)
        cluster.check_data()


@long
@pytest.mark.parametrize("is_allowed", [False, True])
def test_a_newer_replica_is_not_preferred_in_a_failover(is_allowed):
    with healing(find_mysqld("5.7"), 3) as cluster:
        master, newer, *older = cluster.servers
        upgrade(newer, find_mysqld("8.0"))
        cluster.watch(LowerReplicaVersionAllowed=is_allowed).settled()
        dry_run = cluster.client("relocate", "-i", older[0].key, "-d", newer.key, "--dry-run")
        assert ("LowerReplicaVersionAllowed" in dry_run.stderr) != is_allowed
        cluster.write()
        master.kill()
        cluster.resume()
        new = cluster.settled(set(cluster.running) - {cluster.master()})
        assert new in older or is_allowed
        cluster.check_data()


@long
@pytest.mark.parametrize("version", ["5.7", "8.0", ""])
def test_the_way_from_pseudo_gtid_to_gtid(version):
    with healing(find_mysqld(version)) as cluster:
        master, *replicas = cluster.servers
        cluster.synchronise()
        for one in replicas:
            change = (
                "STOP REPLICA",
                "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0",
                "START REPLICA",
            )
            one.execute(
                *map(one.flavour.to_dialect, change), f"SET GLOBAL super_read_only = {int(version != '5.7')}"
            )
        for mode in ("ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF"):
            for one in cluster.servers:
                one.execute(f"SET GLOBAL gtid_mode = {mode}")
        cluster.watch(DurabilityPolicy="unmanaged", DetectPseudoGTIDQuery="SELECT 1", InstancePollSeconds=1)
        cluster.until(lambda: "does not use Pseudo-GTID" in cluster.findings(master))
        for statement in documented("versions.md", "MySQL can switch"):
            for one in cluster.servers:
                one.execute(statement)
        for one in replicas:
            succeeds(cluster, "enable-gtid", "-i", one.key)
        cluster.until(lambda: "NoFailoverSupport" not in cluster.findings(master))


@long
def test_a_binlog_reader_is_not_listed(tmp_path):
    """It connects from another address than the replica's, where its port would be guessed."""
    program = find_mysqld("8.0")
    with healing(program, 1) as cluster:
        master, account = cluster.topology.master, cluster.topology.accounts.replication
        command = [
            program.path.with_name("mysqlbinlog"), "--no-defaults", "-R", "--stop-never", "--raw",
            "--bind-address=127.0.0.9", f"-h{master.host}", f"-P{master.port}", f"-u{account.user}",
            f"-p{account.password}", "--connection-server-id=9", "binlog.000001",
        ]  # fmt: skip
        with subprocess.Popen(command, cwd=tmp_path) as reader:
            try:
                cluster.until(lambda: "127.0.0.9" in str(master.query("SHOW PROCESSLIST")))
                cluster.watch().settled()
                assert "127.0.0.9" not in str(cluster.node.instances()) + cluster.node.said
            finally:
                reader.kill()
