"""The privileges of orchestray's account are necessary and sufficient, as shown on real servers."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pymysql
import pytest
from pymysql.connections import Connection
from pymysql.cursors import DictCursor

from services.model.instance import Instance
from services.mysql.connection import Login
from services.mysql.polling.poll import PartialPollError, PolledServer
from services.mysql.privileges import MYSQL_READS
from services.sandbox.accounts import Account
from services.sandbox.flavours import FLAVOURS, MARIADB, MYSQL
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.mysql.servers import Stage, connect
from tests.support.waiting import MARGIN

# the errors that a server returns when a privilege is missing
_ACCESS_DENIED = 1227
_NOT_OWNER_OF_THREAD = 1095
_TOO_MANY_CONNECTIONS = 1040
_SELECT_DENIED = 1142

Work = Callable[[MySQLTopology, MySQLServer], object]


def _as_orchestray(*statements: str) -> Work:
    def run(topology: MySQLTopology, server: MySQLServer) -> None:
        with connect(server, topology.accounts.orchestray) as session, session.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
                cursor.fetchall()

    return run


def _list_other_users_connections(topology: MySQLTopology, server: MySQLServer) -> None:
    with (
        connect(server, topology.accounts.application) as other,
        connect(server, topology.accounts.orchestray) as session,
        session.cursor() as cursor,
    ):
        cursor.execute("SELECT ID FROM information_schema.processlist")
        if other.thread_id() not in {row["ID"] for row in cursor.fetchall()}:
            raise pymysql.OperationalError(_ACCESS_DENIED, "the list lacks other users' sessions")


def _kill_another_users_connection(topology: MySQLTopology, server: MySQLServer) -> None:
    with (
        connect(server, topology.accounts.application) as other,
        connect(server, topology.accounts.orchestray) as session,
        session.cursor() as cursor,
    ):
        cursor.execute(f"KILL {other.thread_id()}")


def _kill_a_system_user_connection(topology: MySQLTopology, server: MySQLServer) -> None:
    account = topology.accounts.application
    _as_root(server, f"GRANT SYSTEM_USER ON *.* TO '{account.user}'@'%'")
    try:
        _kill_another_users_connection(topology, server)
    finally:
        _as_root(server, f"REVOKE SYSTEM_USER ON *.* FROM '{account.user}'@'%'")


def _log_in_to_a_full_server(topology: MySQLTopology, server: MySQLServer) -> None:
    with server.root() as keeper, keeper.cursor() as cursor, ExitStack() as filling:
        cursor.execute("SET @before = @@global.max_connections")
        cursor.execute("SET GLOBAL max_connections = 10")  # MariaDB's minimum
        try:
            while (session := _try_connect(server, topology.accounts.application)) is not None:
                filling.enter_context(session)
            _connect_with_retries(server, topology.accounts.orchestray).close()
        finally:
            cursor.execute("SET GLOBAL max_connections = @before")


def _connect_with_retries(server: MySQLServer, account: Account) -> Connection[DictCursor]:
    """Connect, with retries: a refused connection counts toward max_connections until it is closed."""
    deadline = time.monotonic() + 2 * MARGIN
    while (session := _try_connect(server, account)) is None and time.monotonic() < deadline:
        time.sleep(0.02)
    return session or connect(server, account)


def _try_connect(server: MySQLServer, account: Account) -> Connection[DictCursor] | None:
    """Connect, or return None if the server is at max_connections."""
    try:
        return connect(server, account)
    except pymysql.OperationalError as error:
        if error.args[0] != _TOO_MANY_CONNECTIONS:
            raise
        return None


_WRITABLE_BEFORE_DEADLINE = "IF(SYSDATE(6) < '2100-01-01', 0, @@global.read_only)"


def _settings(**values: str) -> dict[str, Work]:
    return {name: _as_orchestray(f"SET GLOBAL {name} = {value}") for name, value in values.items()}


_MYSQL_USES: dict[str, dict[str, Work]] = {
    "PROCESS": {"processlist": _list_other_users_connections},
    "REPLICATION CLIENT": {
        "replica status": _as_orchestray("SHOW REPLICA STATUS"),
        "binary log status": _as_orchestray("SHOW BINARY LOG STATUS"),
    },
    "REPLICATION SLAVE": {"replicas": _as_orchestray("SHOW REPLICAS")},
    "REPLICATION_SLAVE_ADMIN": {
        "stop receiver": _as_orchestray("STOP REPLICA IO_THREAD"),
        "stop": _as_orchestray("STOP REPLICA"),
        "change source": _as_orchestray(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT=1, SOURCE_AUTO_POSITION=1"
        ),
        "start": _as_orchestray("START REPLICA"),
        "start receiver": _as_orchestray("START REPLICA IO_THREAD"),
        "stop again": _as_orchestray("STOP REPLICA"),
    },
    "RELOAD": {"reset": _as_orchestray("RESET REPLICA ALL")},
    "SYSTEM_VARIABLES_ADMIN": _settings(
        super_read_only="IF(SYSDATE(6) < '2100-01-01', 0, @@global.super_read_only)",
        read_only=_WRITABLE_BEFORE_DEADLINE,
        rpl_semi_sync_source_wait_point="AFTER_SYNC",
        rpl_semi_sync_source_wait_for_replica_count="1",
        rpl_semi_sync_source_timeout="18446744073709551615",
        rpl_semi_sync_source_enabled="1",
        rpl_semi_sync_replica_enabled="1",
        replica_net_timeout="2",
    ),
    "CONNECTION_ADMIN": {
        "kill": _kill_another_users_connection,
        "log in to a full server": _log_in_to_a_full_server,
    },
    "SYSTEM_USER": {"kill": _kill_a_system_user_connection},
}

_MARIADB_USES: dict[str, dict[str, Work]] = {
    "PROCESS": {"processlist": _list_other_users_connections},
    "BINLOG MONITOR": {"binary log status": _as_orchestray("SHOW MASTER STATUS")},
    "SLAVE MONITOR": {"replica status": _as_orchestray("SHOW REPLICA STATUS")},
    "REPLICATION MASTER ADMIN": {
        "replicas": _as_orchestray("SHOW SLAVE HOSTS"),
        **_settings(
            rpl_semi_sync_master_wait_point="AFTER_SYNC",
            rpl_semi_sync_master_timeout="18446744073709551615",
            rpl_semi_sync_master_enabled="1",
        ),
    },
    "REPLICATION SLAVE ADMIN": {
        "stop receiver": _as_orchestray("STOP REPLICA IO_THREAD"),
        "stop": _as_orchestray("STOP REPLICA"),
        "change source": _as_orchestray(
            "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT=1, MASTER_USE_GTID=slave_pos"
        ),
        "start": _as_orchestray("START REPLICA"),
        "start receiver": _as_orchestray("START REPLICA IO_THREAD"),
        "stop again": _as_orchestray("STOP REPLICA"),
        **_settings(rpl_semi_sync_slave_enabled="1", slave_net_timeout="2"),
    },
    "RELOAD": {"reset": _as_orchestray("RESET REPLICA ALL")},
    "READ_ONLY ADMIN": _settings(read_only=_WRITABLE_BEFORE_DEADLINE),
    "CONNECTION ADMIN": {
        "kill": _kill_another_users_connection,
        "log in to a full server": _log_in_to_a_full_server,
    },
}

_USES = {MYSQL.name: _MYSQL_USES, MARIADB.name: _MARIADB_USES}
_PRIVILEGES = [(name, privilege) for name, uses in _USES.items() for privilege in uses]

_WITHOUT_PRIVILEGE = _as_orchestray(
    "SELECT @@global.read_only, @@global.version",
    "SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_%'",
    "SHOW GLOBAL STATUS LIKE 'rpl_semi_sync_%'",
    "SET SESSION wait_timeout = 28800, lock_wait_timeout = 1",
    "SELECT GET_LOCK('orchestray:x', 0), IS_USED_LOCK('orchestray:x'), RELEASE_LOCK('orchestray:x')",
)


_POSITIONS = {
    MYSQL.name: "SELECT @@global.gtid_executed, @@global.gtid_purged, @@global.server_uuid",
    MARIADB.name: "SELECT @@global.gtid_binlog_state, @@global.gtid_slave_pos, @@global.gtid_binlog_pos",
}

TopologyGetter = Callable[[str], MySQLTopology]


@pytest.fixture(scope="module")
def topology_of(request: pytest.FixtureRequest) -> Iterator[TopologyGetter]:
    """Yield a function that returns a shared topology per flavour. Tests must undo their changes to its
    replica.
    """
    stages: dict[str, tuple[Stage, MySQLTopology]] = {}

    def get(flavour: str) -> MySQLTopology:
        if flavour not in stages:
            stage = Stage(request.getfixturevalue({"mysql": "mysqld", "mariadb": "mariadbd"}[flavour]))
            try:
                stages[flavour] = stage, stage.topology(TopologySpec(replicas=1, semi_sync="lossless"))
            except BaseException:
                stage.clear()
                raise
        return stages[flavour][1]

    try:
        yield get
    finally:
        for stage, _ in stages.values():
            stage.clear()


@pytest.mark.parametrize("flavour", _USES)
@pytest.mark.long
def test_the_account_has_exactly_the_privileges_that_are_used(
    topology_of: TopologyGetter, flavour: str
) -> None:
    assert list(_USES[flavour]) == list(FLAVOURS[flavour].grants)
    rows = topology_of(flavour).replicas[0].query("SHOW GRANTS FOR orchestray@'%'")
    texts = [str(text) for row in rows for text in row.values()]
    granted = [
        grant
        for text in texts
        if " ON *.* " in text
        for grant in re.split(", ?", text[len("GRANT ") : text.index(" ON ")])
    ]
    assert sorted(granted) == sorted(FLAVOURS[flavour].grants)
    read = [text for text in texts if text.startswith("GRANT SELECT ON")]
    tables = [*FLAVOURS[flavour].reads, FLAVOURS[flavour].account_table]
    assert [text.split()[3].replace("`", "") for text in read] == [table for table in tables if table]


@pytest.mark.long
async def test_select_is_needed_to_read_group_members_and_anonymous_gtid_assignment(
    topology_of: TopologyGetter,
) -> None:
    """A poll reports the missing grant where it matters: on a replica without auto-position."""
    topology = topology_of(MYSQL.name)
    replica, tables = topology.replicas[0], MYSQL_READS
    reading = (
        "SELECT * FROM performance_schema.replication_group_members",
        "SELECT * FROM performance_schema.replication_applier_configuration",
    )
    replica.execute(
        "STOP REPLICA",
        "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0",
        "CHANGE REPLICATION SOURCE TO ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = LOCAL",
    )
    try:
        assert (await _poll(topology, replica)).numbers_anonymous
        _as_root(replica, f"REVOKE SELECT ON {tables} FROM orchestray@'%'")
        for statement in reading:
            with pytest.raises(pymysql.MySQLError) as caught:
                _as_orchestray(statement)(topology, replica)
            assert caught.value.args[0] == _SELECT_DENIED
        account = topology.accounts.orchestray
        server = await PolledServer.connect(replica.key, Login(account.user, account.password), timeout=20)
        await server.poll(timeout=20)
        await server.connection.close()
        assert f"GRANT SELECT ON {tables} TO " in server.complaint
    finally:
        _as_root(replica, f"GRANT SELECT ON {tables} TO orchestray@'%'")
        replica.execute(
            "CHANGE REPLICATION SOURCE TO ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = OFF",
            "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1",
            "START REPLICA",
        )
    assert not (await _poll(topology, replica)).numbers_anonymous


@pytest.mark.parametrize(("flavour", "privilege"), _PRIVILEGES)
@pytest.mark.long
async def test_each_privilege_is_needed_and_reported_when_missing(
    topology_of: TopologyGetter, flavour: str, privilege: str
) -> None:
    """The statements that need it are refused, and the next poll gives the GRANT, as a warning or as its
    error.
    """
    topology = topology_of(flavour)
    replica = topology.replicas[0]
    _as_root(replica, f"REVOKE {privilege} ON *.* FROM orchestray@'%'")
    try:
        for name, work in _USES[flavour][privilege].items():
            with pytest.raises(pymysql.MySQLError) as caught:
                work(topology, replica)
            refusals = {_ACCESS_DENIED, _NOT_OWNER_OF_THREAD, _TOO_MANY_CONNECTIONS}
            assert caught.value.args[0] in refusals, f"{name} without {privilege}: {caught.value}"
        _WITHOUT_PRIVILEGE(topology, replica)
        _as_orchestray(_POSITIONS[flavour])(topology, replica)
        assert f"GRANT {privilege} ON *.* TO " in await _privilege_problems(topology, replica)
    finally:
        _as_root(replica, f"GRANT {privilege} ON *.* TO orchestray@'%'")
    assert await _privilege_problems(topology, replica) == ""


@pytest.mark.parametrize("make", ["make_topology", "make_mariadb_topology"])
@pytest.mark.long
def test_all_statements_succeed_with_the_full_set_of_privileges(
    request: pytest.FixtureRequest, make: str
) -> None:
    topology: MySQLTopology = request.getfixturevalue(make)(replicas=1)
    for works in _USES[topology.flavour.name].values():
        for work in works.values():
            work(topology, topology.replicas[0])
    _WITHOUT_PRIVILEGE(topology, topology.replicas[0])
    _as_orchestray(_POSITIONS[topology.flavour.name])(topology, topology.replicas[0])


@pytest.mark.parametrize("flavour", _USES)
@pytest.mark.long
async def test_privileges_from_a_role_count_only_if_it_is_a_default_role(
    topology_of: TopologyGetter, flavour: str
) -> None:
    """The privileges come from a role that is nested in another role."""
    topology, all_privileges = topology_of(flavour), ", ".join(FLAVOURS[flavour].grants)
    replica, host = topology.replicas[0], "" if flavour == MARIADB.name else "@'%'"
    to_default = {
        MYSQL.name: "ALTER USER orchestray@'%' DEFAULT ROLE outer_role",
        MARIADB.name: "SET DEFAULT ROLE outer_role FOR orchestray@'%'",
    }[flavour]
    revoked = FLAVOURS[flavour].grants[-1]
    _as_root(
        replica,
        f"CREATE ROLE outer_role{host}, inner_role{host}",
        f"GRANT {all_privileges} ON *.* TO inner_role{host}",
        f"GRANT inner_role{host} TO outer_role{host}",
        f"GRANT outer_role{host} TO orchestray@'%'",
        f"REVOKE {revoked} ON *.* FROM orchestray@'%'",
    )
    try:
        message = await _privilege_problems(topology, replica)
        assert message.startswith(f"{revoked} (or a default role that grants it): GRANT {revoked} ON *.* TO ")
        _as_root(replica, to_default)
        assert await _privilege_problems(topology, replica) == ""
    finally:
        _as_root(
            replica,
            f"DROP ROLE outer_role{host}, inner_role{host}",
            f"GRANT {revoked} ON *.* TO orchestray@'%'",
        )


async def _poll(topology: MySQLTopology, server: MySQLServer) -> Instance:
    account = topology.accounts.orchestray
    polled = await PolledServer.connect(server.key, Login(account.user, account.password), timeout=20)
    try:
        return await polled.poll(timeout=20)
    finally:
        await polled.connection.close()


async def _privilege_problems(topology: MySQLTopology, server: MySQLServer) -> str:
    """Poll the server, and return its missing privileges, or the error if the poll failed without them."""
    try:
        seen = await _poll(topology, server)
    except PartialPollError as error:
        return str(error)
    return ": ".join(filter(None, (seen.lacking_privileges, seen.missing_grant)))


def _as_root(server: MySQLServer, *statements: str) -> None:
    name = "super_read_only" if "super-read-only" in server.options else "read_only"
    server.execute(
        f"SET GLOBAL {name} = OFF",
        "SET SESSION sql_log_bin = 0",
        *statements,
        f"SET GLOBAL {name} = ON",
    )
