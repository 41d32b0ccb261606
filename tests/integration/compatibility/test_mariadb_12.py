"""What MariaDB 12 does differently, imitated on real servers of version 11.8."""

from __future__ import annotations

import asyncio
import json
import re
import threading
from contextlib import contextmanager, nullcontext, suppress
from functools import partial

import pymysql
import pytest

from api.cli import check
from services.changes.step_errors import StepFailedError
from services.changes.steps.event_scheduler import disable_events
from services.changes.steps.replica_position import set_gtid_slave_pos
from services.model import instance
from services.model.mariadb_gtid import MariadbGtidSet
from services.mysql.binlogs import binlog_gtids
from services.mysql.connection import Connection
from services.mysql.errors import StatementError
from services.mysql.login import Login
from services.sandbox.topology import TopologySpec
from tests.integration.api.check_command import minimal_settings
from tests.integration.rewind.lone_server import lone_server
from tests.support.changes.operation_runner import operation_runner, run_operation
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.newer_mariadb import (
    bind_account,
    imitate_mariadb_12,
    read_only_level,
    set_highest_level,
)
from tests.support.mysql.registered_reader import binlog_reader
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage, mariadb_or_skip
from tests.support.mysql.writing_client import writing
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long

HIGHEST = "NO_LOCK_NO_ADMIN"
TABLE = "CREATE TABLE t (id INT PRIMARY KEY, v INT)", "INSERT INTO t VALUES (1, 1)"


@pytest.fixture
def make_pair(monkeypatch):
    stage = Stage(mariadb_or_skip("11.8"))

    def make(**spec):
        harness = RecoveryHarness(stage.topology(TopologySpec(replicas=1, **spec)))
        for server in harness.topology.servers:
            bind_account(server, harness.topology.accounts.orchestray.user)
        harness.create_table()
        harness.write(1)
        start_general_log(harness.master)
        imitate_mariadb_12(monkeypatch)
        return harness

    yield make
    stage.clear()


@pytest.fixture
def lone(monkeypatch):
    with lone_server(mariadb_or_skip("11.8")) as lone:
        bind_account(lone.server, lone.environment().login.user)
        imitate_mariadb_12(monkeypatch)
        yield lone


def levels_set_on(server):
    """Return the levels that orchestray has set, in order."""
    text = " ".join(entry.text for entry in general_log(server, "SET GLOBAL read_only"))
    marks = re.findall(r"SET GLOBAL read_only = (?:1, GLOBAL \w+ = (\d))?", text)
    return [{"": "OFF", "0": "ON", "1": HIGHEST}[mark] for mark in marks]


@pytest.mark.parametrize(
    ("options", "levels"),
    [({}, [HIGHEST]), ({"log-slave-updates": "OFF"}, [HIGHEST, "ON", HIGHEST])],
    ids=["position before the switch", "exact position"],
)
async def test_the_old_master_of_a_lossless_pair_follows_after_a_takeover(
    make_pair, tmp_path, options, levels
):
    harness = make_pair(semi_sync="lossless", options=options)
    old, new = harness.topology.servers
    async with operation_runner(harness.topology, tmp_path) as operate:
        with writing([old, new], harness.topology.accounts.application) as client:
            await operate.node.until(lambda: client.acknowledged[old.port])
            await operate("graceful-master-takeover-auto", old, new.key)
            await operate.node.until(lambda: client.acknowledged[new.port])
    assert replicates_from(old, new) and levels_set_on(old) == levels
    wait_until(lambda: not client.missing_on(old) and not client.missing_on(new))


async def test_a_deposed_master_rejoins_and_is_never_writable(make_pair, tmp_path):
    harness = make_pair()
    old, new = harness.topology.servers
    async with operation_runner(harness.topology, tmp_path, RejoinPolicy="auto") as operate:
        node = operate.node
        old.kill()
        await node.until(lambda: node.promoted_to and not node.coordinator.busy_clusters)
        new.execute("INSERT INTO app.t VALUES (2)")
        await asyncio.to_thread(old.start)
        await node.until(lambda: harness.rows(old) == {1, 2} and not node.coordinator.busy_clusters, 30)
    assert read_only_level(old) == HIGHEST


@pytest.mark.parametrize("level", ["ON", HIGHEST])
async def test_a_replica_keeps_its_level_when_its_position_is_set(make_pair, level):
    harness = make_pair()
    (replica,) = harness.replicas
    replica.execute("SET sql_log_bin = 0", "INSERT INTO app.t VALUES (2)")
    if level == HIGHEST:
        set_highest_level(replica)
    harness.write(2, 3)
    wait_until(lambda: replica.query("SHOW REPLICA STATUS")[0]["Last_SQL_Errno"])
    for name in ("skip-query", "disable-gtid", "enable-gtid"):
        assert not (await run_operation(harness, name, replica)).errors, name
        assert read_only_level(replica) == level
        wait_until(lambda: harness.rows(replica) == {1, 2, 3})
    assert replica.query("SHOW REPLICA STATUS")[0]["Using_Gtid"] == "Slave_Pos"


async def set_position(lone, position):
    env, (step, *_) = lone.environment(), await lone.steps()
    try:
        await set_gtid_slave_pos(step, await env.sessions.on(step.instance), position)
    finally:
        await env.sessions.close()


async def test_the_level_is_restored_if_the_position_is_refused(lone):
    lone.begin(*TABLE)
    lone.run("DELETE FROM t")
    set_highest_level(lone.server)
    with pytest.raises(StatementError):
        await set_position(lone, "'nonsense'")
    assert read_only_level(lone.server) == HIGHEST


async def test_a_privileged_write_at_the_lower_level_is_reported(lone):
    lone.begin(*TABLE)
    lone.run("DELETE FROM t")
    set_highest_level(lone.server)
    setting = asyncio.ensure_future(set_position(lone, "IF(SLEEP(1), '', @@gtid_binlog_pos)"))
    await wait_until_async(lambda: read_only_level(lone.server) == "ON")
    lone.run("INSERT INTO t VALUES (2, 2)")
    with pytest.raises(StepFailedError, match=lone.server.variable("gtid_binlog_pos")):
        await setting
    assert read_only_level(lone.server) == HIGHEST


async def test_the_events_of_a_rebuilt_server_are_disabled(lone):
    lone.begin(*TABLE)
    user = lone.environment().login.user
    lone.run(
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1",
        f"GRANT EVENT, SET USER, BINLOG ADMIN ON *.* TO {user}",
    )
    set_highest_level(lone.server)
    env, (step, *_) = lone.environment(), await lone.steps()
    try:
        await disable_events(step, env)
    finally:
        await env.sessions.close()
    assert lone.server.query("SHOW EVENTS FROM work")[0]["Status"] == "SLAVESIDE_DISABLED"
    assert read_only_level(lone.server) == HIGHEST


@contextmanager
def reconnecting_reader(server, account):
    """Read the binary log as a registered replica, and connect again 20 ms after being killed."""
    stop = threading.Event()

    def is_connected():
        with suppress(pymysql.MySQLError):  # the rewind kills this connection too
            return server.status("Slaves_connected") != "0"
        return True

    def read():
        while not stop.wait(0.02):
            with (
                suppress(pymysql.MySQLError, AssertionError),
                binlog_reader(server, account, origin="127.0.0.9", server_id=9, name="127.0.0.9"),
            ):
                while not stop.wait(0.02) and is_connected():
                    pass

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    try:
        wait_until(is_connected)
        yield
    finally:
        stop.set()
        reader.join(30)


@pytest.mark.parametrize("has_reader", [False, True], ids=["alone", "with a reader of its binary log"])
def test_a_rewind_completes(lone, has_reader):
    lone.begin(*TABLE)
    position = lone.server.variable("gtid_binlog_pos")
    lone.run("UPDATE t SET v = 2")
    set_highest_level(lone.server)
    with reconnecting_reader(lone.server, lone.server.account) if has_reader else nullcontext():
        assert not lone.rewind()
    lone.assert_restored()
    assert (lone.server.variable("gtid_slave_pos"), read_only_level(lone.server)) == (position, HIGHEST)


def test_foreign_keys_of_the_same_name_are_told_apart(lone, monkeypatch):
    """From 12.1, InnoDB lists a key under its name alone, which is unique only within its table."""
    query = Connection.query

    def without_schema(self, sql, **options):
        return query(self, sql.replace("SELECT ID AS", "SELECT SUBSTRING_INDEX(ID, '/', -1) AS"), **options)

    def child(schema, column):
        return (
            f"CREATE TABLE {schema}.child (id INT PRIMARY KEY, CONSTRAINT same FOREIGN KEY (id) "
            f"REFERENCES {schema}.t ({column}) ON UPDATE CASCADE)"
        )

    monkeypatch.setattr(Connection, "query", without_schema)
    lone.server.execute(
        "CREATE DATABASE other", "CREATE TABLE other.t (v INT PRIMARY KEY)", child("other", "v")
    )
    lone.begin(*TABLE, child("work", "id"))
    lone.run("UPDATE t SET v = 2")
    assert not lone.rewind()
    lone.assert_restored()
    lone.begin(*TABLE, child("work", "id"))
    lone.run("UPDATE t SET id = 2")
    assert "a foreign key cascades" in lone.refusal()


def test_check_says_that_a_binary_log_in_innodb_prevents_rewinds(make_pair, tmp_path, monkeypatch, capsys):
    topology, file = make_pair().topology, tmp_path / "orchestray.json"
    store = {"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "s.db")}
    file.write_text(json.dumps(minimal_settings(topology, RejoinByRewind=True, RejoinPolicy="auto", **store)))
    query = Connection.query

    async def with_variable(self, sql, **options):
        results = await query(self, sql, **options)
        if sql.startswith("SHOW GLOBAL VARIABLES;"):
            results[0].append({"Variable_name": "binlog_storage_engine", "Value": "InnoDB"})
        return results

    def refusals():
        check.run(["--config", str(file)])
        text = capsys.readouterr().out
        assert "2 servers" in text
        return re.findall("Rewinds of .* will be refused: binlog_storage_engine is innodb", text)

    assert not refusals()
    monkeypatch.setattr(Connection, "query", with_variable)
    assert len(refusals()) == 1
    monkeypatch.setattr(
        instance, "INNODB_BINLOG_SUFFIX", topology.master.query("SHOW MASTER STATUS")[0]["File"]
    )
    (refusal,) = refusals()
    assert all(
        str(server.key) in refusal and refusal.count(str(server.key)) == 1 for server in topology.servers
    )


def test_check_names_a_binary_log_in_innodb_and_gives_no_advice_on_semi_sync(
    make_pair, tmp_path, monkeypatch, capsys
):
    topology, file = make_pair().topology, tmp_path / "orchestray.json"
    store = {"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "s.db")}
    file.write_text(json.dumps(minimal_settings(topology, **store)))
    log = topology.master.query("SHOW MASTER STATUS")[0]["File"]
    monkeypatch.setattr(instance, "INNODB_BINLOG_SUFFIX", log)
    check.run(["--config", str(file)])
    text = capsys.readouterr().out
    assert "problem: a failover can lose acknowledged writes: binlog_storage_engine is innodb" in text
    assert "INSTALL PLUGIN" not in text and '"lossless"' not in text


async def test_no_file_is_named_for_a_gtid_in_a_binary_log_in_innodb(make_pair, monkeypatch):
    topology = make_pair().topology
    master, account = topology.master, topology.accounts.orchestray
    master.execute(f"GRANT REPLICATION SLAVE ON *.* TO {account.user}")
    wanted = MariadbGtidSet.parse(master.variable("gtid_binlog_pos"))
    locate = partial(binlog_gtids.locate_in_binary_logs, master.key, Login(account.user, account.password))
    assert await locate(wanted, connect_seconds=10)
    monkeypatch.setattr(binlog_gtids, "INNODB_BINLOG_SUFFIX", master.query("SHOW BINARY LOGS")[0]["Log_name"])
    with pytest.raises(binlog_gtids.LocateError, match="binlog_storage_engine"):
        await locate(wanted, connect_seconds=10)


async def test_memory_tables_are_reconciled_while_the_binary_log_is_read(make_pair):
    harness = make_pair()
    (replica,), user = harness.topology.replicas, harness.topology.accounts.orchestray.user
    harness.master.execute(
        "CREATE TABLE app.seen (id INT PRIMARY KEY) ENGINE = MEMORY",
        f"GRANT SHOW VIEW, REPLICATION SLAVE ON *.* TO {user}",
    )
    harness.write(2)
    wait_until(lambda: replica.variable("gtid_binlog_pos") == harness.master.variable("gtid_binlog_pos"))
    replica.restart()
    replica.query("SELECT * FROM app.seen")
    with reconnecting_reader(replica, harness.topology.accounts.replication):
        outcome = await run_operation(harness, "reconcile-memory-tables", replica)
    assert replica.variable("gtid_binlog_state") == harness.master.variable("gtid_binlog_state"), outcome
