"""MEMORY tables in rolling restarts, and after other restarts and crashes, on real servers."""

import re
import threading
from contextlib import contextmanager, suppress

import pymysql
import pytest

from tests.integration.routine.routine_jobs import restart_all, rolling_restart, starts_of
from tests.support.changes.dba_actions import commit, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.servers import mariadb_or_skip
from tests.support.nodes.node import orchestray
from tests.support.outside.on_call import SETTINGS, on_call

pytestmark = pytest.mark.long

EMPTIED, FLAG = "MemoryTablesEmptiedStructureWarning", "--empty-memory-tables"
TABLES = "app.seen", "app.`idle``s`"


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        for table in TABLES:
            cluster.servers[0].execute(
                f"CREATE TABLE {table} (id INT AUTO_INCREMENT PRIMARY KEY) ENGINE = MEMORY",
                f"INSERT INTO {table} VALUES (1)",
            )
        cluster.synchronise()
        cluster.start_node(**SETTINGS).wait_settled()
        yield cluster


@contextmanager
def readers(cluster):
    """Read one of the tables on every server, so that a client is often the first to open it."""
    stop = threading.Event()

    def read():
        while not stop.wait(0.1):
            for server in cluster.servers:
                with suppress(pymysql.Error, OSError):
                    server.query("SELECT * FROM app.seen")

    (thread := threading.Thread(target=read)).start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def assert_no_fault_remains(cluster):
    """Opening the tables must not log anything more, and a write must reach all servers."""
    for server in cluster.servers:
        for table in TABLES:
            server.query(f"SELECT * FROM {table}")
    commit(cluster.master())
    cluster.synchronise()
    cluster.wait_settled()
    cluster.until(lambda: orchestray("show", "shop", "-U", cluster.node.url).returncode == 0)


def test_a_rolling_restart_needs_the_flag_and_then_finishes(cluster):
    before = starts_of(cluster.servers)
    refused = rolling_restart(cluster)
    assert "nothing was done" in refused.stderr and "app.seen" in refused.stderr and FLAG in refused.stderr
    report = orchestray("check", "--config", str(cluster.node.config)).stdout
    assert "empties the MEMORY tables app.idle`s, app.seen" in report
    assert starts_of(cluster.servers) == before
    cluster.write()
    cluster.supervise()
    with readers(cluster):
        assert "empties the MEMORY tables app.idle`s, app.seen" in restart_all(cluster, FLAG)
    assert set(before).isdisjoint(starts_of(cluster.servers))
    cluster.assert_no_data_loss()
    assert_no_fault_remains(cluster)


def test_the_binary_logs_are_kept_on_mysql_and_with_binlog_admin(cluster):
    master, replica, _ = cluster.servers
    if cluster.is_mariadb:
        master.execute("GRANT BINLOG ADMIN ON *.* TO orchestray")
    cluster.synchronise()
    replica.restart()
    run_command(cluster, "reconcile-memory-tables", "-i", replica.key)
    assert len(replica.query("SHOW BINARY LOGS")) > 1
    assert_no_fault_remains(cluster)


def test_after_a_crash_the_finding_names_the_table_and_its_remedy_lasts(cluster, tmp_path):
    master, replica, _ = cluster.servers
    with on_call(cluster, tmp_path) as dba:
        replica.kill()
        replica.start()
        replica.query("SELECT * FROM app.seen")
        commit(master)
        section = dba.is_told("warning", EMPTIED, replica, "MEMORY table app.seen")
        assert "-c rebuild" not in dba.show("shop").stdout
        dba.follow(section)
        dba.sees_the_end(EMPTIED, replica)
    assert_no_fault_remains(cluster)


def test_an_old_master_that_opened_the_table_can_rejoin(cluster, tmp_path):
    old = cluster.servers[0]
    with on_call(cluster, tmp_path) as dba:
        old.kill()
        commit(cluster.master())
        old.start()
        old.query("SELECT * FROM app.seen")
        dba.follow(dba.is_told("warning", EMPTIED, old, "app.seen"))
        dba.follow(dba.is_told("warning", "DeposedMasterStructureWarning", old), "rejoin")
    assert_no_fault_remains(cluster)


def test_a_change_to_a_lost_row_gets_a_remedy_that_works(cluster, tmp_path):
    master, replica, _ = cluster.servers
    with on_call(cluster, tmp_path) as dba:
        replica.restart()
        master.execute("UPDATE app.seen SET id = 7")
        dba.is_told("warning", EMPTIED, replica, "app.seen")
        section = cluster.until(lambda: "IDEMPOTENT" in (text := dba.show("shop").stdout) and text)
        truncate, tolerant, strict = re.findall("`((?:TRUNCATE|SET) .*?)`", section)
        master.execute(truncate)
        replica.execute(tolerant)
        dba.follow(section, *re.findall(r"-c (reconcile-memory-tables|start-replica)", section))
        cluster.synchronise()
        replica.execute(strict)
        dba.sees_the_end(EMPTIED, replica)
    master.execute("INSERT INTO app.seen VALUES (7)", "DELETE FROM app.seen")
    cluster.synchronise()


@pytest.mark.parametrize(
    "statement",
    [
        "INSERT INTO app.written VALUES (-1, 0)",
        "TRUNCATE TABLE `app`.`written` /* generated by server, implicitly emptying in-memory table */",
        "TRUNCATE TABLE app.seen",
    ],
    ids=["write", "imitation", "by a person"],
)
def test_other_errant_transactions_are_never_reconciled(cluster, statement):
    master, replica, _ = cluster.servers
    replica.restart()
    replica.query("SELECT * FROM app.seen")
    replica.execute("SET GLOBAL read_only = 0", statement, "SET GLOBAL read_only = 1")
    executed = master.variable(master.flavour.executed)
    done = cluster.client("reconcile-memory-tables", "-i", replica.key)
    assert done.returncode == 1 and "were left alone" in done.stderr, done.stderr
    assert master.variable(master.flavour.executed) == executed and len(replica.query("SHOW BINARY LOGS")) > 1
    shown = orchestray("show", "shop", "-U", cluster.node.url).stdout
    assert "ErrantGTID" in shown and EMPTIED not in shown
    assert "already has errant transactions" in rolling_restart(cluster, FLAG).stderr


def test_a_rolling_restart_finishes_although_each_start_alters_the_packages_account(mysqld, tmp_path):
    """Debian's MySQL does that from an init file at each upgrade, which is logged despite super_read_only."""
    with self_healing_cluster(mysqld) as cluster:
        cluster.servers[0].execute("CREATE USER maintenance@localhost IDENTIFIED BY 'one'")
        cluster.synchronise()
        cluster.start_node(**SETTINGS).wait_settled()
        (file := tmp_path / "init.sql").write_text("ALTER USER maintenance@localhost IDENTIFIED BY 'two';\n")
        for server in cluster.servers:
            server.options["init-file"] = str(file)
            server.write_configuration()
        cluster.supervise()
        assert restart_all(cluster).count("has only changed a local account") == len(cluster.servers)

        replica = next(server for server in cluster.servers if server is not cluster.wait_settled())
        replica.kill()
        advice = f"run `orchestray -c gtid-errant-inject-empty -i {replica.key}`"
        shown = "show", "shop", "-U", cluster.node.url
        cluster.until(lambda: f"Debian's package does: {advice}" in orchestray(*shown).stdout, 60)


def test_a_rolling_restart_finishes_where_the_server_does_not_mark_its_statement():
    with self_healing_cluster(mariadb_or_skip("10.5")) as cluster:
        for table in TABLES:
            cluster.servers[0].execute(f"CREATE TABLE {table} (id INT PRIMARY KEY) ENGINE = MEMORY")
        cluster.synchronise()
        cluster.start_node(**SETTINGS).wait_settled()
        cluster.supervise()
        restart_all(cluster, FLAG)
        assert_no_fault_remains(cluster)
