"""Privileges and failover on MariaDB versions that are older and newer than the installed one.

``scripts/install-mariadb`` unpacks these versions. Without them, the tests are skipped.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pymysql
import pytest

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError
from services.mysql.polling.poll import PartialPollError, PolledServer
from services.mysql.polling.poll_queries import Topic
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.servers import Stage, StandaloneServer, mariadb_or_skip
from tests.unit.mysql.recorded import recorded_results

VERSIONS = ("10.5", "11.8")
_MASTER = "CHANGE MASTER TO MASTER_HOST='127.0.0.2', MASTER_PORT=3307, MASTER_USER='repl', MASTER_USE_GTID="
_UNKNOWN_VALUE = 1231


@pytest.fixture(scope="module", params=VERSIONS)
def server(request: pytest.FixtureRequest) -> Iterator[StandaloneServer]:
    stage = Stage(mariadb_or_skip(request.param))
    try:
        yield stage.server({"log-bin": "binlog"})
    finally:
        stage.clear()


@asynccontextmanager
async def polled(server: StandaloneServer, user: str = "", password: str = "") -> AsyncIterator[PolledServer]:
    login = Login(user or server.user, password or server.password)
    found = await PolledServer.connect(server.key, login, timeout=20)
    try:
        yield found
    finally:
        await found.connection.close()


def make_account(server: StandaloneServer, *grants: str) -> None:
    server.execute(
        "SET SESSION sql_log_bin = 0",
        "CREATE OR REPLACE USER poor@'%' IDENTIFIED BY 'x'",
        f"GRANT {', '.join(grants)} ON *.* TO poor@'%'",
    )


async def test_the_recorded_columns_exist_on_real_servers(server: StandaloneServer) -> None:
    recorded = next(
        name for name in ("MariaDB 10.5", "MariaDB 11.8") if name[8:] in server.variable("version")
    )
    server.execute(f"{_MASTER}slave_pos")
    try:
        async with polled(server) as found:
            await found.poll(timeout=20)
            for topic, rows in recorded_results(recorded).items():
                real = found._answers.get(topic)
                if real and topic is not Topic.GRANTS:
                    assert set(rows[0]) <= set(real[0]), topic
    finally:
        server.execute("RESET SLAVE ALL")


async def test_an_account_with_orchestrators_documented_grants_is_told_what_it_lacks(
    server: StandaloneServer,
) -> None:
    """It sees replicas but cannot list them by name. From 11.0 on, SUPER gives it almost nothing."""
    make_account(server, "SUPER", "PROCESS", "REPLICATION SLAVE", "RELOAD")
    async with polled(server, "poor", "x") as found:
        if "10.5" in server.variable("version"):
            seen = await found.poll(timeout=20)
            assert "GRANT REPLICATION MASTER ADMIN ON" in seen.missing_grant
            assert "SHOW SLAVE HOSTS" in found.complaint
        else:
            with pytest.raises(PartialPollError, match="GRANT SLAVE MONITOR ON"):
                await found.poll(timeout=20)


async def test_replica_status_is_read_through_the_rds_procedure_if_show_is_denied(
    server: StandaloneServer,
) -> None:
    """This imitates Amazon RDS for MariaDB by creating a procedure of the same name."""
    make_account(server, "PROCESS", "REPLICATION CLIENT", "REPLICATION SLAVE", "RELOAD")
    server.execute(
        f"{_MASTER}slave_pos",
        "CREATE PROCEDURE mysql.rds_replica_status() SQL SECURITY DEFINER SHOW REPLICA STATUS",
        "GRANT EXECUTE ON PROCEDURE mysql.rds_replica_status TO poor@'%'",
    )
    try:
        async with polled(server, "poor", "x") as found:
            for _ in range(2):  # the second poll sends all its queries at once
                seen = await found.poll(timeout=20)
                assert seen.master_key == InstanceKey("127.0.0.2", 3307)
                assert "READ_ONLY ADMIN" in seen.lacking_privileges
            again = await found.poll_replica(replace(seen, master_key=seen.key), timeout=20)
            assert again.master_key == seen.master_key
    finally:
        server.execute("DROP PROCEDURE mysql.rds_replica_status", "RESET SLAVE ALL")


async def test_a_locked_account_is_distinguished_from_a_wrong_password(server: StandaloneServer) -> None:
    make_account(server, "PROCESS")
    server.execute("ALTER USER poor@'%' ACCOUNT LOCK")
    with pytest.raises(ConnectError, match="ACCOUNT UNLOCK") as refused:
        await Connection.open(server.key, Login("poor", "x"), timeout=20)
    assert (refused.value.errno, refused.value.outcome) == (4151, CheckOutcome.DENIED)


async def test_an_account_with_ed25519_may_log_in(
    server: StandaloneServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    try:
        server.execute("INSTALL SONAME 'auth_ed25519'")
    except pymysql.MySQLError as error:
        pytest.skip(f"this server has no such plugin: {error}")
    try:
        server.execute("CREATE OR REPLACE USER edward@'%' IDENTIFIED VIA ed25519 USING PASSWORD('x')")
        connection = await Connection.open(server.key, Login("edward", "x"), timeout=20)
        assert await connection.query("SELECT 1 AS one", timeout=20) == [[{"one": 1}]]
        await connection.close()
        with pytest.raises(ConnectError) as refused:
            await Connection.open(server.key, Login("edward", "wrong"), timeout=20)
        assert refused.value.outcome is CheckOutcome.DENIED
        monkeypatch.setattr("pymysql._auth._nacl_bindings", None)
        monkeypatch.setitem(sys.modules, "nacl", None)  # as after an update without its dependencies
        with pytest.raises(ConnectError, match="'pynacl' package is required") as refused:
            await Connection.open(server.key, Login("edward", "x"), timeout=20)
        assert refused.value.outcome is CheckOutcome.DENIED
    finally:
        server.execute("DROP USER IF EXISTS edward@'%'", "UNINSTALL SONAME 'auth_ed25519'")


def test_the_read_only_statements_of_mariadb_12_work_on_an_enum_variable(server: StandaloneServer) -> None:
    """``read_only`` is an enum from 12.0.1 on, which is unavailable here. ``event_scheduler`` stands in."""

    def switched(version: str, condition: str) -> str:
        server.execute("SET GLOBAL event_scheduler = ON")
        set_writable = dialect_for(version).set_writable_if(condition)
        server.execute(set_writable.replace("read_only", "event_scheduler"))
        return server.variable("event_scheduler")

    assert switched("12.3.1-MariaDB", "1 = 1") == "OFF"
    assert switched("12.3.1-MariaDB", "1 = 0") == "ON"
    with pytest.raises(pymysql.MySQLError) as refused:
        switched("11.8.9-MariaDB", "1 = 1")
    assert refused.value.args[0] == _UNKNOWN_VALUE
    asked = dialect_for("12.3.1-MariaDB").is_read_only.replace("read_only", "event_scheduler")
    server.execute("SET GLOBAL event_scheduler = ON")
    assert server.query(f"SELECT {asked} AS it") == [{"it": 1}]
    server.execute("SET GLOBAL event_scheduler = OFF")
    assert server.query(f"SELECT {asked} AS it") == [{"it": 0}]


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
async def test_a_master_that_dies_is_replaced(version: str) -> None:
    stage = Stage(mariadb_or_skip(version))
    try:
        harness = RecoveryHarness(stage.topology(TopologySpec(replicas=2, semi_sync="lossless")))
        harness.create_table()
        harness.write(1)
        await harness.poll_all()
        assert all(
            isinstance(instance, Instance) and not instance.lacking_privileges
            for instance in harness.seen.values()
        )
        harness.master.kill()
        harness.assert_sound(await harness.recover(), rows=(1,))
    except BaseException:
        print(stage.error_logs())
        raise
    finally:
        stage.clear()
