"""A planned change moves all of an external channel, with its server-wide state, or refuses."""

import re
from contextlib import ExitStack
from functools import partial

import pymysql
import pytest

from services.changes.steps.external_positions import adopt_positions
from services.mysql.channels.channel_columns import ColumnKind, classify
from services.mysql.dialect import dialect_for, modern_columns
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.changes.dba_actions import commit, execute, purge_logs, rows_of, run_command
from tests.support.changes.external_source import PASSWORD, with_external_source
from tests.support.changes.fakes import FakeLease
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.recovery_harness import login_of
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long


def take_over(cluster, old, new, *more):
    return cluster.client("graceful-master-takeover-auto", "-i", old.key, "-d", new.key, *more)


def await_channel(cluster, source, server):
    cluster.until(lambda: (source.status_on(server) or {}).get("Replica_IO_Running") == "Yes")


def replace_master(cluster, source, *, is_planned):
    """Replace the master, and check that the source's next write reaches the cluster."""
    old, new, *_ = cluster.servers
    if is_planned:
        assert not take_over(cluster, old, new).stderr
    else:
        old.kill()
    await_channel(cluster, source, cluster.master())
    source.write()
    source.await_equal_checksums()


def assert_refused(cluster, source, old, new, words):
    """Check that the dry run predicts the refusal, and that the channel stays. Return the refusal."""
    cluster.until(lambda: words in take_over(cluster, old, new, "--dry-run").stderr)
    refusal = take_over(cluster, old, new).stderr
    assert words in refusal and source.status_on(old) and not source.status_on(new)
    return refusal


@pytest.mark.parametrize(
    "version", ["5.7", "8.0.19", "8.0", "8.4", "", "MariaDB 10.5", "MariaDB", "MariaDB 11.8"]
)
def test_every_column_of_a_channel_is_classified(version):
    is_mariadb = version.startswith("MariaDB")
    stage = Stage(find_mariadbd(version[8:]) if is_mariadb else find_mysqld(version))
    with ExitStack() as cleanups:
        cleanups.callback(stage.clear)
        master = stage.server(
            {
                "performance-schema": "ON",
                "master-info-repository": "TABLE",
                "relay-log-info-repository": "TABLE",
            }
            if version == "5.7"
            else {}
        )
        master.execute(master.flavour.change_source.format(host="127.0.0.1", port=1, user="u", password="p"))
        dialect = dialect_for(master.variable("version"))
        queries = (dialect.channels, *(query for group in dialect.channel_tables for query in group))
        columns = {column for query in queries for column in modern_columns(master.query(query)[0])}
        assert {column for column in columns if classify(column) is ColumnKind.UNKNOWN} == set()


def restart_master(master, options):
    master.options |= options
    master.restart()
    master.execute("SET GLOBAL read_only = 0")


@pytest.mark.parametrize("performance_schema", ["ON", "OFF"])
def test_a_global_filter_moves_with_the_channel(mysqld, performance_schema):
    with with_external_source(mysqld, 1) as (cluster, source):
        old, new = cluster.servers
        restart_master(old, {"performance-schema": performance_schema})
        source.filter_server_wide(old)
        cluster.start_node(**source.settings).wait_settled()

        assert take_over(cluster, old, new).returncode == 0

        assert source.status_on(new)["Replicate_Wild_Do_Table"] == "outside.%"
        rows = commit(new)
        cluster.until(lambda: rows_of(old) == rows)


@pytest.mark.parametrize("is_planned", [True, False], ids=["takeover", "rejoin"])
@pytest.mark.parametrize("channel", ["", "migration"])
def test_a_server_with_a_filter_in_its_option_file_gets_no_channel_to_the_cluster(
    server_binary, channel, is_planned
):
    with with_external_source(server_binary, 2, channel) as (cluster, source):
        old, new, _ = cluster.servers
        restart_master(old, {"replicate-wild-do-table": "outside.%", "performance-schema": "ON"})
        cluster.start_node(**source.settings).wait_settled()
        if is_planned:
            refusal = assert_refused(cluster, source, old, new, "would skip the cluster")
        else:
            old.kill()
            new = cluster.master()
            old.start()
            cluster.node.wait_for_log("cannot rejoin automatically.*would skip the cluster", 60)
            refusal = cluster.client("rejoin", "-i", old.key).stderr

        old.execute(*re.search("and run: (.+)", refusal)[1].split("; "))
        if is_planned:
            cluster.until(lambda: take_over(cluster, old, new, "--dry-run").returncode == 0)
            assert take_over(cluster, old, new).returncode == 0
            assert source.status_on(new)["Replicate_Wild_Do_Table"] == "outside.%"
        rows = commit(new)
        cluster.until(lambda: rows_of(old) == rows, 60)


@pytest.mark.parametrize("is_purged", [True, False])
def test_a_delayed_relay_log_is_given_up_only_if_the_source_still_has_it(server_binary, is_purged):
    with with_external_source(server_binary, 1) as (cluster, source):
        old, new = cluster.servers
        source.delay(old, 3600)
        source.write()
        source.await_received(old)
        cluster.start_node(**source.settings).wait_settled()
        if is_purged:
            purge_logs(cluster, source.server)
            assert_refused(cluster, source, old, new, "cannot send it again")
        else:
            assert take_over(cluster, old, new).returncode == 0
            assert source.status_on(new)["SQL_Delay"] == 3600
            source.delay(new, 0)
            source.await_equal_checksums()


@pytest.mark.parametrize("is_planned", [True, False], ids=["takeover", "failover"])
def test_a_filtered_mariadb_channel_keeps_its_position(mariadbd, is_planned):
    with with_external_source(mariadbd, 2, "migration") as (cluster, source):
        old = cluster.servers[0]
        source.server.execute("INSERT INTO outside.skipped VALUES (1)")
        source.await_received(old)
        purge_logs(cluster, source.server)
        cluster.start_node(**source.settings).wait_settled()
        cluster.write()
        replace_master(cluster, source, is_planned=is_planned)


@pytest.mark.parametrize("is_planned", [True, False], ids=["takeover", "failover"])
def test_a_successor_does_not_acknowledge_the_commits_of_the_source(server_binary, is_planned):
    with with_external_source(server_binary) as (cluster, source):
        source.enable_semi_sync()
        cluster.start_node(**source.settings).wait_settled()
        replace_master(cluster, source, is_planned=is_planned)
        assert source.acknowledging_replicas == 0


def test_an_unsupported_setting_refuses_a_takeover_but_not_a_forced_one(mysqld):
    with with_external_source(mysqld, 1) as (cluster, source):
        old, new = cluster.servers
        execute(
            old, "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_BIND = '127.0.0.1'", "START REPLICA"
        )
        cluster.start_node(**source.settings).wait_settled()
        assert_refused(cluster, source, old, new, "SOURCE_BIND")
        assert "SOURCE_BIND" in str(cluster.rehearsal(old)["Notes"])

        forced = run_command(cluster, "force-master-takeover", "-i", old.key, "-d", new.key)

        assert "SOURCE_BIND" in forced.stdout + forced.stderr
        await_channel(cluster, source, new)


def test_a_filter_that_is_too_long_for_system_variables_is_still_traced_to_the_option_file(mariadbd):
    with with_external_source(mariadbd, 1) as (cluster, source):
        old, new = cluster.servers
        tables = (f"outside.customer_order_{number}" for number in range(120))
        (old.folder / "filters.cnf").write_text(
            "[mysqld]\n" + "".join(f"replicate-do-table = {table}\n" for table in tables)
        )
        old.options[f"!include {old.folder / 'filters.cnf'}"] = None
        old.restart()
        old.execute("SET GLOBAL read_only = 0")
        assert len(source.status_on(old)["Replicate_Do_Table"]) > 2048
        cluster.start_node(**source.settings).wait_settled()

        done = cluster.client("graceful-master-takeover-auto", "-i", old.key, "-d", new.key)

        assert "would skip the cluster" in done.stderr


def test_the_applier_of_a_privilege_checks_user_does_not_block_a_takeover(mysqld):
    with with_external_source(mysqld, 1) as (cluster, source):
        old, new = cluster.servers
        old.execute(
            "CREATE USER applier@localhost",
            "GRANT REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN ON *.* TO applier@localhost",
            "GRANT ALL ON outside.* TO applier@localhost",
            "STOP REPLICA",
            "CHANGE REPLICATION SOURCE TO PRIVILEGE_CHECKS_USER = applier@localhost, REQUIRE_ROW_FORMAT = 1",
            "START REPLICA",
        )
        cluster.start_node(**source.settings).wait_settled()
        cluster.until(
            lambda: any(row["User"] == "applier" and row["Time"] > 1 for row in old.query("SHOW PROCESSLIST"))
        )

        done = cluster.client("graceful-master-takeover-auto", "-i", old.key, "-d", new.key)

        assert done.returncode == 0, done.stderr
        source.write()
        source.await_equal_checksums()


def test_rewrite_rules_keep_their_order_because_the_first_match_wins(server_binary):
    with with_external_source(server_binary, 1) as (cluster, source):
        old, new = cluster.servers
        if cluster.is_mariadb:
            change = "SET GLOBAL replicate_rewrite_db = 'x->z,x->a'"
        else:
            change = "CHANGE REPLICATION FILTER REPLICATE_REWRITE_DB = ((x, z), (x, a)) FOR CHANNEL ''"
        execute(old, "STOP REPLICA", change, "START REPLICA")
        rules = source.status_on(old)["Replicate_Rewrite_DB"]
        assert rules.index("z") < rules.index("a")
        cluster.start_node(**source.settings).wait_settled()

        assert not take_over(cluster, old, new).stderr

        assert source.status_on(new)["Replicate_Rewrite_DB"] == rules


def test_the_log_line_of_a_failover_names_a_channel_that_did_not_move(server_binary):
    with with_external_source(server_binary) as (cluster, source):
        cluster.start_node(**source.settings | {"MySQLTopologyCredentialsByHost": {}}).wait_settled()
        cluster.servers[0].kill()
        summary = cluster.node.wait_for_log(r"promoted \S+ in place of .*", 30)[0]
        assert f"its channel to {source.server.key} does not work" in summary


def test_after_a_backup_has_blocked_the_position_the_advice_restores_the_channel(mariadbd):
    with with_external_source(mariadbd) as (cluster, source), ExitStack() as backups:
        old, *replicas = cluster.servers
        source.server.execute("INSERT INTO outside.skipped VALUES (1)")
        source.await_received(old)
        purge_logs(cluster, source.server)
        cluster.start_node(**source.settings).wait_settled()
        for replica in replicas:
            backup = pymysql.connect(unix_socket=str(replica.socket_path), user="root", ssl_disabled=True)
            backups.enter_context(backup).query("SELECT * FROM mysql.gtid_slave_pos")
        old.kill()
        advice = cluster.node.wait_for_log(r"promoted .* run `(SET .*?)`", 30)[1]
        backups.close()
        master = cluster.master()
        show = partial(orchestray, "show", str(master.key), "-U", cluster.node.url)
        missing = f"does not replicate from the external source {source.server.key}"
        cluster.until(lambda: missing in show().stdout)

        master.execute("SET sql_mode = 'ANSI'", *advice.split("; "))
        creation = cluster.node.wait_for_log(r"promoted .* its password in `(.*?)`", 30)[1]
        master.execute(*creation.replace("…", PASSWORD).split("; "))
        cluster.until(lambda: missing not in show().stdout)
        source.write()
        source.await_equal_checksums()


async def test_a_busy_mariadb_successor_adopts_an_external_position(mariadbd):
    """Under gtid_strict_mode, a concurrent commit makes about one such statement in 100 fail."""
    with self_healing_cluster(mariadbd, 1) as cluster:
        master = cluster.servers[0]
        step = Step(number=1, stage=1, kind=StepKind.ATTACH_EXTERNAL, instance=master.key, what="")
        # Each statement truncates this table. In InnoDB, so many truncations run into lock wait timeouts.
        master.execute("SET sql_log_bin = 0", "ALTER TABLE mysql.gtid_slave_pos ENGINE = MyISAM")
        cluster.write(8, pause=0)
        session = await FencedSession.open(master.key, login_of(cluster.topology), FakeLease())
        try:
            await adopt_positions(step, session, ["5-1-1"], ())
            for sequence in range(1, 1000):
                await adopt_positions(step, session, (), [(f"5-1-{sequence}", f"5-1-{sequence + 1}")])
        finally:
            await session.close()
        assert "5-1-1000" in master.variable("gtid_slave_pos").split(",")
