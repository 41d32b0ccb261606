"""Replicas whose settings make them poor masters: the application must be able to write afterwards."""

import re

import pymysql
import pytest

from services.changes.errors import ChangeRefusedError
from services.model.master_settings import MASTER_SETTINGS, VARIABLE_NAMES, Effect
from services.mysql.connection import Login
from services.mysql.polling.poll import PolledServer
from services.planning.fitness import drawbacks, is_closed, mismatches, why_closed
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.recovery_rules import await_received
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage, connect, mariadb_or_skip
from tests.support.nodes.node import http_get
from tests.support.waiting import wait_until


def write_blocking_variable(server):
    return "tx_read_only" if server.flavour.name == "mariadb" else "offline_mode"


def application_can_write(harness, server, row=4711):
    try:
        with connect(server, harness.topology.accounts.application) as connection:
            connection.query(f"INSERT INTO app.t VALUES ({row})")
    except pymysql.OperationalError:
        return False
    return True


def sorted_replicas(harness):
    return sorted(harness.replicas, key=lambda server: server.key)


NOT_VERIFIABLE = {"kill_idle_transaction", "rocksdb_flush_log_at_trx_commit"}
"""No server here has these. They are from Percona's manual: "Kill idle transactions", "MyRocks variables"."""
SINCE_MARIADB_11_4 = {"max_binlog_total_size", "binlog_space_limit"}


def test_every_compared_master_setting_exists_on_mysql_or_mariadb(mysql_server, mariadb_server):
    rows = (row for server in (mysql_server, mariadb_server) for row in server.query("SHOW GLOBAL VARIABLES"))
    assert set(VARIABLE_NAMES) >= NOT_VERIFIABLE | SINCE_MARIADB_11_4
    assert set(VARIABLE_NAMES) - NOT_VERIFIABLE - SINCE_MARIADB_11_4 <= {row["Variable_name"] for row in rows}


async def test_a_size_limit_on_the_binary_logs_is_one_drawback_under_both_of_its_names():
    stage = Stage(mariadb_or_skip("11.8"))
    try:
        server = stage.server()
        assert {row["Variable_name"] for row in server.query("SHOW GLOBAL VARIABLES")} >= SINCE_MARIADB_11_4
        polled = await PolledServer.connect(server.key, Login(server.user, server.password), timeout=20)
        async with polled.connection:
            unlimited = await polled.poll(timeout=20)
            server.execute("SET GLOBAL binlog_space_limit = 1073741824")
            limited = await polled.poll(timeout=20, with_settings=True)
    finally:
        stage.clear()
    (drawback,) = drawbacks(limited, unlimited)
    assert "max_binlog_total_size" in drawback and "binlog_space_limit" not in drawback
    assert not list(drawbacks(unlimited, limited))


async def test_settings_that_changed_after_the_last_poll_decide_the_ranking(make_cluster):
    harness = make_cluster(replicas=3, options={"sync-binlog": "1", "innodb-flush-log-at-trx-commit": "1"})
    closed, weaker, fit = sorted_replicas(harness)
    await harness.poll_all()
    seen = harness.seen[harness.master.key]
    assert not mismatches(Effect.CLOSED, seen, seen) and not list(drawbacks(harness.seen[fit.key], seen))
    assert len(seen.master_settings) < len(MASTER_SETTINGS) / 3
    closed.execute(f"SET GLOBAL {write_blocking_variable(closed)} = ON")
    weaker.execute("SET GLOBAL innodb_flush_log_at_trx_commit = 2")
    harness.master.kill()
    outcome = await harness.recover()
    assert (outcome.successor, outcome.warning, outcome.failures) == (fit.key, "", {})
    assert application_can_write(harness, fit)


async def test_a_sole_candidate_that_rejects_clients_is_promoted_with_the_fix_in_a_warning(make_cluster):
    harness = make_cluster(replicas=1, semi_sync=None)
    (replica,) = harness.replicas
    replica.execute(f"SET GLOBAL {write_blocking_variable(replica)} = ON", "SET GLOBAL sql_mode = 'ANSI'")
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    statement = f"SET GLOBAL {write_blocking_variable(replica)} = OFF"
    assert outcome.successor == replica.key and statement in outcome.warning
    assert "sql_mode" in outcome.consequences[0]
    assert not application_can_write(harness, replica)
    replica.execute(statement)
    assert application_can_write(harness, replica)


@pytest.mark.long
@pytest.mark.parametrize("is_locked_out", [True, False], ids=["ordinary account", "administrator"])
async def test_the_commits_that_only_an_offline_replica_has_are_kept(make_topology, is_locked_out):
    harness = RecoveryHarness(make_topology(replicas=2))
    harness.create_table()
    offline, other = sorted_replicas(harness)
    if not is_locked_out:
        harness.master.execute(
            f"GRANT CONNECTION_ADMIN ON *.* TO {harness.topology.accounts.replication.user}"
        )
    harness.replicate_only_to(offline)
    harness.write(1, 2, 3)
    await_received(harness, offline)
    offline.execute("SET GLOBAL offline_mode = ON")
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover(patience_seconds=20)
    successor, follower = (offline, other) if is_locked_out else (other, offline)
    assert (outcome.successor, outcome.failures) == (successor.key, {})
    assert ("SET GLOBAL offline_mode = OFF" in outcome.warning) is is_locked_out
    offline.execute("SET GLOBAL offline_mode = OFF")
    wait_until(lambda: replicates_from(follower, successor))
    assert application_can_write(harness, successor) and harness.rows(successor) == {1, 2, 3, 4711}


@pytest.mark.long
async def test_a_takeover_avoids_a_replica_that_has_just_begun_to_reject_clients(make_cluster, tmp_path):
    harness = make_cluster()
    closed, other = sorted_replicas(harness)
    async with operation_runner(harness.topology, tmp_path) as operate:
        closed.execute(f"SET GLOBAL {write_blocking_variable(closed)} = ON")
        before = harness.state()
        with pytest.raises(ChangeRefusedError, match=f"SET GLOBAL {write_blocking_variable(closed)} = OFF"):
            await operate("graceful-master-takeover", harness.master, closed.key)
        assert harness.state() == before
        assert (await operate("graceful-master-takeover-auto", harness.master)).plan.successor == other.key
        assert application_can_write(harness, other)


@pytest.mark.long
async def test_relocating_to_a_source_in_offline_mode_is_refused_until_it_is_online(make_topology, tmp_path):
    topology = make_topology(replicas=2, semi_sync=None)
    offline, other = topology.replicas
    async with operation_runner(topology, tmp_path) as operate:
        offline.execute("SET GLOBAL offline_mode = ON")
        with pytest.raises(ChangeRefusedError, match="SET GLOBAL offline_mode = OFF"):
            await operate("relocate", other, offline.key)
        assert replicates_from(other, topology.master)
        offline.execute("SET GLOBAL offline_mode = OFF")
        await operate("relocate", other, offline.key)
        wait_until(lambda: replicates_from(other, offline))


async def test_the_settings_of_a_server_are_read_when_it_becomes_writable(make_cluster):
    harness = make_cluster(replicas=1, semi_sync=None)
    (replica,) = harness.replicas
    polled = await PolledServer.connect(replica.key, login_of(harness.topology), timeout=20)
    try:
        assert not is_closed(await polled.poll(timeout=20))
        replica.execute(f"SET GLOBAL {write_blocking_variable(replica)} = ON", "SET GLOBAL read_only = OFF")
        assert is_closed(await polled.poll(timeout=20))
    finally:
        polled.connection.abort()


@pytest.mark.long
def test_a_successor_that_rejects_clients_fails_the_recovery_and_is_reported_until_fixed(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        variable = write_blocking_variable(master)
        for replica in replicas:
            replica.execute(f"SET GLOBAL {variable} = ON")
        cluster.start_node()
        cluster.until(lambda: cluster.rehearsal(master).get("Loss", {}).get("IsLossless"))
        assert f"SET GLOBAL {variable} = OFF" in run_command(cluster, "outlook").stdout
        master.kill()
        (recovery,) = cluster.until(
            lambda: [entry for entry in cluster.node.api("audit-recovery") if entry["RecoveryEndTimestamp"]]
        )
        assert not recovery["IsSuccessful"] and not recovery["LostReplicas"]
        assert f"SET GLOBAL {variable} = OFF" in recovery["AllErrors"][0]
        successor = cluster.master()
        cluster.until(lambda: "MasterRejectsClientsStructureWarning" in cluster.findings(successor))
        metrics = str(http_get(f"{cluster.node.url}/metrics")[1])
        assert re.search(r"orchestray_cluster_writable\{[^}]*\} 0", metrics)
        successor.execute(f"SET GLOBAL {variable} = OFF")
        cluster.write()
        cluster.until(lambda: "MasterRejectsClients" not in cluster.findings(successor), 15)


@pytest.mark.long
async def test_mariadb_in_forced_recovery_takes_writes_but_is_not_fit(make_mariadb_topology):
    harness = RecoveryHarness(make_mariadb_topology(replicas=1, semi_sync=None))
    harness.create_table()
    harness.master.options["innodb-force-recovery"] = "2"
    harness.master.restart()
    await harness.poll_all()

    why = why_closed(harness.seen[harness.master.key])

    assert application_can_write(harness, harness.master)
    assert "innodb_force_recovery = 2" in why and "cannot write" not in why


@pytest.mark.long
async def test_system_time_zones_are_compared_by_their_offsets(make_cluster, monkeypatch):
    """The zones have equal rules but other names, as one zone has on MariaDB in summer and in winter."""
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    harness = make_cluster()
    same, other = harness.replicas
    for server, zone in ((same, "MEZ-1MESZ,M3.5.0,M10.5.0/3"), (other, "CET-1")):
        monkeypatch.setenv("TZ", zone)
        server.restart()
    await harness.poll_all()
    master = harness.seen[harness.master.key]

    assert same.variable("system_time_zone") != harness.master.variable("system_time_zone")
    assert not mismatches(Effect.DIFFERENT, harness.seen[same.key], master)
    (found,) = mismatches(Effect.DIFFERENT, harness.seen[other.key], master)
    assert str(found) == "system_time_zone is 'UTC+01:00' instead of 'UTC+01:00/+02:00'"
