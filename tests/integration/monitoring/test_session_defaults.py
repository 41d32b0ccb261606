"""Global variables and init_connect that were chosen for an application change nothing for orchestray."""

import asyncio
from contextlib import contextmanager

import pytest

from services.changes.steps.replication_account import read_account
from services.model.instance import Instance
from services.mysql.connection import Connection, Login
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_text
from services.mysql.polling.classification import Classifier, ClassifyingQueries
from services.mysql.polling.poll import PolledServer
from services.mysql.privileges import SHOW_GRANTS, account_of
from services.mysql.session import FencedSession
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.servers import Stage
from tests.support.mysql.session_defaults import unusual_defaults
from tests.support.waiting import wait_until_async

LOGIN = Login("plain", "pw")


OTHER_VERSIONS = {"5.7": find_mysqld, "8.0": find_mysqld, "10.5": find_mariadbd, "11.8": find_mariadbd}


@pytest.fixture(
    scope="module",
    params=[
        "mysql",
        "mariadb",
        *(pytest.param(version, marks=pytest.mark.long) for version in OTHER_VERSIONS),
    ],
)
def any_server(request):
    if request.param not in OTHER_VERSIONS:
        yield request.getfixturevalue(f"{request.param}_server")
        return
    stage = Stage(OTHER_VERSIONS[request.param](request.param))
    try:
        yield stage.server()
    finally:
        stage.clear()


@pytest.fixture
def server(any_server):
    """Yield a shared server with a table and an account for which init_connect runs."""
    server = any_server
    monitor = "SLAVE MONITOR, REPLICATION MASTER ADMIN, " * (server.flavour.name == "mariadb")
    server.execute(
        "CREATE DATABASE defaults",
        "CREATE TABLE defaults.t (id INT PRIMARY KEY, name CHAR(9))",
        "INSERT INTO defaults.t VALUES (1, 'shop'), (2, 'shop'), (3, 'shop')",
        "CREATE USER plain IDENTIFIED BY 'pw'",
        "GRANT ALL ON defaults.* TO plain",
        f"GRANT {monitor}PROCESS, REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO plain",
    )
    yield server
    server.execute("SET lock_wait_timeout = 5", "DROP USER plain", "DROP DATABASE defaults")


@contextmanager
def with_globals(server, values):
    before = {name: server.variable(name) for name in values}
    server.execute(*(f"SET GLOBAL {name} = {value}" for name, value in values.items()))
    try:
        yield
    finally:
        server.execute(
            *(
                f"SET GLOBAL {name} = {old if old.replace('.', '').isdigit() else quoted_text(old)}"
                for name, old in before.items()
            )
        )


async def test_built_in_statements_behave_the_same_under_unusual_defaults(server):
    text = "a\\b'é\N{SNOWMAN}"
    with with_globals(server, unusual_defaults(server)):
        polled = await PolledServer.connect(server.key, LOGIN, timeout=20)
    async with polled.connection as connection:
        assert (await polled.poll(timeout=20)).uptime_seconds >= 0
        (values,), rows, _, grants = await connection.query(
            f"SELECT {quoted_text(text)} AS text, '' AS blank, SLEEP(0.3) AS killed, "
            "TIMEDIFF(NOW(), UTC_TIMESTAMP()) = 0 AS is_utc, @@wait_timeout > 60 AS stays; "
            "SELECT a.name FROM defaults.t a, defaults.t b; "
            f"UPDATE defaults.t SET name = 'store'; {SHOW_GRANTS}",
            timeout=20,
        )
        assert values == {"text": text, "blank": "", "killed": 0, "is_utc": 1, "stays": 1}
        assert rows == [{"name": "shop"}] * 9
        assert "plain" in account_of(grants)
        assert server.query("SELECT DISTINCT name FROM defaults.t") == [{"name": "store"}]
        await connection.query("BEGIN; COMMIT; SELECT * FROM defaults.t", timeout=20)
        server.execute("SET lock_wait_timeout = 1", "ALTER TABLE defaults.t ADD note INT")


@pytest.mark.parametrize("default", [{"autocommit": "0"}, {"init_connect": "'START TRANSACTION'"}], ids=str)
async def test_a_configured_query_holds_no_lock_and_keeps_the_servers_mode_and_zone(server, default):
    queries = ClassifyingQueries(
        data_center="""SELECT "name" || @@time_zone FROM defaults.t WHERE id = 1""",
        replication_lag_seconds="SELECT MAX(id) FROM defaults.t",
    )
    classifier = Classifier(server.key, LOGIN, queries, pause=0.01, timeout=5, on_change=lambda: None)

    def detected():
        classifier.poll_succeeded()
        return classifier.applied(Instance(key=server.key))

    with with_globals(server, {"sql_mode": "'ANSI'", "time_zone": "'+08:00'", **default}):
        running = asyncio.ensure_future(classifier.run())
        try:
            await wait_until_async(lambda: detected().data_center == "shop+08:00", 5, detected)
            server.execute("SET lock_wait_timeout = 1", "ALTER TABLE defaults.t ADD note INT")
            server.execute("INSERT INTO defaults.t (id) VALUES (7)")
            await wait_until_async(lambda: detected().replication_lag_seconds == 7)
        finally:
            running.cancel()
            await asyncio.wait({running})


class _NoLease:
    setup = "test"


@pytest.mark.parametrize("ending", ["", ";", " -- comment"])
async def test_the_credentials_query_runs_under_the_servers_mode(server, ending):
    with with_globals(server, {"sql_mode": "'ANSI,NO_BACKSLASH_ESCAPES'"}):
        session = await FencedSession.open_for_reading(server.key, LOGIN, _NoLease(), timeout=20)
        try:
            account = await read_account(session, f"""SELECT "name", 'a\\' || 'b' FROM defaults.t{ending}""")
            assert (account.user, account.password) == ("shop", "a\\b")
            assert await session.read('SELECT "x" AS text') == [{"text": "x"}]
            with pytest.raises(StatementError):
                await read_account(session, "SELECT * FROM defaults.missing")
            assert await session.read('SELECT "x" AS text') == [{"text": "x"}]
        finally:
            await session.close()


async def test_logging_in_takes_one_request_after_authentication(server, monkeypatch):
    requests = []
    send = Connection.__init__

    def counting(self, key, raw, driver):
        execute = driver._execute_command
        driver._execute_command = lambda *command: (requests.append(command), execute(*command))
        send(self, key, raw, driver)

    monkeypatch.setattr(Connection, "__init__", counting)
    with with_globals(server, {"autocommit": "0"}):
        async with await Connection.open(server.key, LOGIN, timeout=20):
            assert len(requests) == 1


@pytest.mark.long
def test_a_node_and_its_mysql_store_work_under_unusual_defaults(server_binary, request, tmp_path):
    is_mariadb = server_binary.flavour.name == "mariadb"
    backend = request.getfixturevalue("mariadb_stage" if is_mariadb else "stage").server()
    backend.execute("CREATE USER store IDENTIFIED BY 'pw'", "GRANT ALL ON orc.* TO store")
    store = {
        "BackendDB": "mysql",
        "NodeDirectory": str(tmp_path),
        "MySQLOrchestratorHost": backend.host,
        "MySQLOrchestratorPort": backend.port,
        "MySQLOrchestratorDatabase": "orc",
        "MySQLOrchestratorUser": "store",
        "MySQLOrchestratorPassword": "pw",
    }
    with self_healing_cluster(server_binary) as cluster:
        cluster.synchronise()
        for server in (backend, *cluster.servers):
            defaults = unusual_defaults(server)
            if server is not backend:  # these would break replication itself
                del defaults["init_connect"], defaults["max_join_size"]
                defaults = {name: value for name, value in defaults.items() if "read_only" not in name}
            server.execute(*(f"SET GLOBAL {name} = {value}" for name, value in defaults.items()))
        first = cluster.start_node(**store).wait_settled()
        second = cluster.servers[1]
        done = cluster.client("graceful-master-takeover-auto", "-i", first.key, "-d", second.key)
        assert done.returncode == 0, done.stderr
        assert cluster.wait_settled() is second
        second.kill()
        assert cluster.master() is not second
        cluster.supervise(second)
        cluster.wait_settled()
        assert len(cluster.node.api("audit-recovery")) >= 2
        assert "store" not in str(cluster.node.api("health")["Warnings"])
