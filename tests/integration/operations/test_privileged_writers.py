"""Takeovers on MariaDB while the application's account can write despite read_only."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import threading
import time

import pymysql
import pytest

from services.changes.errors import ChangeRefusedError
from services.sandbox.binaries import find_mariadbd
from services.sandbox.topology import TopologySpec
from tests.integration.api.check_command import check
from tests.support.changes.dba_actions import is_writable, rows_of
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.operation_runner import operation_runner
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage, connect
from tests.support.nodes.node import settings_of
from tests.support.waiting import wait_until

TAKEOVER = "graceful-master-takeover-auto"
long = pytest.mark.long


class RoutedWriters:
    """Clients that open a connection for each write, to the port in the file ``route``."""

    def __init__(self, topology, route, account=None):
        self._account = account or topology.accounts.application
        self.route, self.acknowledged, self.attempts = route, [], 0
        self._topology, self._rows, self._stop = topology, itertools.count(), threading.Event()
        route.write_text(str(topology.master.port))
        self._threads = [threading.Thread(target=self._run, daemon=True) for _ in range(3)]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        wait_until(lambda: len(self.acknowledged) > 10)
        return self

    def __exit__(self, *_):
        self.stop()

    def stop(self):
        self._stop.set()
        for thread in self._threads:
            thread.join(30)

    def _run(self):
        servers = {str(server.port): server for server in self._topology.servers}
        while not self._stop.wait(0.01):
            server, row = servers[self.route.read_text().strip()], next(self._rows)
            self.attempts += 1
            with (
                contextlib.suppress(pymysql.Error, OSError),
                connect(server, self._account) as link,
            ):
                link.cursor().execute("INSERT INTO app.written VALUES (%s, 0)", (row,))
                self.acknowledged.append(row)

    def hook(self, gate=None):
        """Return a hook that moves the route, if given only once the file ``gate`` exists, or after 20 s."""
        wait = (
            f"for _ in $(seq 400); do [ -e {gate} ] && break; sleep 0.05; done; " if gate else "sleep 0.3; "
        )
        move = f"echo {{successorPort}} >{self.route}.next; mv {self.route}.next {self.route}"
        return {"PostMasterFailoverProcesses": [wait + move]}


def make_privileged(topology):
    topology.master.execute(
        "CREATE TABLE IF NOT EXISTS app.written (id BIGINT PRIMARY KEY, port INT)",
        f"GRANT ALL PRIVILEGES ON *.* TO {topology.accounts.application.user}",
    )
    return topology


async def assert_nothing_lost(node, writers, master, replicas):
    assert set(writers.acknowledged) <= rows_of(master)
    for replica in replicas:
        await node.until(lambda replica=replica: rows_of(replica) == rows_of(master))
        assert replicates_from(replica, master)


@pytest.mark.parametrize(
    ("version", "options"),
    [
        ("", {}),
        pytest.param("", {"slave_parallel_threads": "4"}, marks=long),
        pytest.param("10.5", {}, marks=long),
        pytest.param("11.8", {}, marks=long),
    ],
    ids=["default", "parallel", "10.5", "11.8"],
)
async def test_a_takeover_and_one_back_lose_no_write_of_a_privileged_account(version, options, tmp_path):
    stage = Stage(find_mariadbd(version))
    try:
        topology = make_privileged(stage.topology(TopologySpec(2, semi_sync="lossless", options=options)))
        first, second, other = topology.servers
        writers = RoutedWriters(topology, tmp_path / "route")
        async with operation_runner(topology, tmp_path, **writers.hook()) as run:
            with writers:
                for old, new in ((first, second), (second, first)):
                    result = await run(TAKEOVER, old, new.key)
                    assert (result.error, result.failures) == ("", ())
                    assert writers.route.read_text().strip() == str(new.port), "the reply awaits the hook"
            await assert_nothing_lost(run.node, writers, first, (second, other))
    finally:
        stage.clear()


@long
async def test_no_write_is_lost_if_the_application_shares_our_account(make_mariadb_topology, tmp_path):
    topology = make_privileged(make_mariadb_topology(replicas=1))
    (old, new), ours = topology.servers, topology.accounts.orchestray
    old.execute(f"GRANT ALL PRIVILEGES ON *.* TO {ours.user}")
    writers = RoutedWriters(topology, tmp_path / "route", ours)
    async with operation_runner(topology, tmp_path, **writers.hook()) as run:
        with writers:
            assert (await run(TAKEOVER, old, new.key)).error == ""
        await assert_nothing_lost(run.node, writers, new, [old])


@pytest.mark.parametrize("replicas", [1, pytest.param(2, marks=long)])
async def test_neither_commits_nor_a_failover_wait_for_a_hook(make_mariadb_topology, tmp_path, replicas):
    topology = make_privileged(make_mariadb_topology(replicas=replicas))
    old, new, *others = topology.servers
    writers, gate = RoutedWriters(topology, tmp_path / "route"), tmp_path / "gate"
    async with operation_runner(topology, tmp_path, **writers.hook(gate)) as run:
        with writers:
            reply = asyncio.ensure_future(run(TAKEOVER, old, new.key))
            await run.node.until(lambda: run.node.messages_containing(f"{new.key} replaced"))
            await asyncio.to_thread(new.execute, "INSERT INTO app.written VALUES (-1, 0)", timeout_seconds=5)
            attempts = writers.attempts
            await run.node.until(lambda: writers.attempts > attempts + 6)
            await asyncio.to_thread(writers.stop)  # the node must go on killing their connections
        assert set(writers.acknowledged) <= rows_of(old) < rows_of(new)
        await run.node.until(lambda: run.node.has_polled(new.key))
        new.kill()
        await run.node.until(lambda: any(map(is_writable, (old, *others))))
        assert not reply.done()
        (master,) = filter(is_writable, (old, *others))
        assert {-1, *writers.acknowledged} <= rows_of(master)
        if others:  # the old master is still locked, and acknowledges
            assert master is not old
            await asyncio.to_thread(master.execute, "INSERT INTO app.written VALUES (-2, 0)")
        gate.touch()
        assert (await reply).error == ""
        await assert_nothing_lost(run.node, writers, master, {old, *others} - {master})


@pytest.mark.parametrize(
    "options", [{}, pytest.param({"slave_parallel_threads": "4"}, marks=long)], ids=["default", "parallel"]
)
async def test_a_hook_can_reconfigure_the_old_masters_replication(make_mariadb_topology, tmp_path, options):
    topology = make_privileged(make_mariadb_topology(replicas=1, options=options))
    old, new = topology.servers
    writers, gate = RoutedWriters(topology, tmp_path / "route"), tmp_path / "gate"
    reconfigure = ("STOP SLAVE", "SET GLOBAL gtid_slave_pos = @@gtid_current_pos", "START SLAVE")
    async with operation_runner(topology, tmp_path, **writers.hook(gate)) as run:
        with writers:
            reply = asyncio.ensure_future(run(TAKEOVER, old, new.key))
            await run.node.until(lambda: run.node.messages_containing(f"{new.key} replaced"))
            await asyncio.to_thread(new.execute, "INSERT INTO app.written VALUES (-1, 0)", timeout_seconds=5)
            await asyncio.to_thread(old.execute, "STOP SLAVE", "START SLAVE", timeout_seconds=5)
            await asyncio.to_thread(writers.stop)
        await asyncio.to_thread(old.execute, *reconfigure, timeout_seconds=10)
        await asyncio.to_thread(new.execute, "INSERT INTO app.written VALUES (-2, 0)", timeout_seconds=5)
        with pytest.raises(pymysql.OperationalError):  # it is still locked
            await asyncio.to_thread(old.execute, "INSERT INTO app.written VALUES (-3, 0)")
        gate.touch()
        assert (await reply).error == ""
        await assert_nothing_lost(run.node, writers, new, [old])


@long
def test_writes_after_the_switch_fail_the_command_and_no_finding_makes_that_server_writable(
    mariadbd, tmp_path
):
    with self_healing_cluster(mariadbd) as cluster:
        old, new, _ = make_privileged(cluster.topology).servers
        cluster.start_node(RejoinPolicy="report", InstancePollSeconds=1).wait_settled()
        with RoutedWriters(cluster.topology, tmp_path / "route"):  # nothing moves this route
            done = cluster.client(TAKEOVER, "-i", old.key, "-d", new.key)
        assert done.returncode == 1
        assert f"0-{old.variable('server_id')}-" in done.stderr
        assert f"writes were attempted by {cluster.topology.accounts.application.user}" in done.stderr
        assert not cluster.node.api("audit-recovery")[0]["IsSuccessful"]
        assert "set-writeable" not in str(cluster.node.api("replication-analysis"))


async def test_a_takeover_that_cannot_lock_the_old_master_needs_force(make_mariadb_topology, tmp_path):
    topology = make_privileged(make_mariadb_topology(replicas=1))
    old, new = topology.servers
    old.execute(
        "GRANT SELECT ON mysql.* TO orchestray", "SET sql_log_bin = 0", "REVOKE RELOAD ON *.* FROM orchestray"
    )
    writers = RoutedWriters(topology, tmp_path / "route")
    async with operation_runner(topology, tmp_path, **writers.hook()) as run:
        with pytest.raises(ChangeRefusedError, match=r"GRANT RELOAD.*REVOKE READ_ONLY ADMIN.*--force"):
            await run(TAKEOVER, old, new.key)
        assert is_writable(old)
        with writers:
            result = await run(TAKEOVER, old, new.key, force=True)
        assert is_writable(new)
        assert f"{old.key} committed transactions after the switch" in result.error
        assert f"'{topology.accounts.application.user}'@'%' can write despite read_only" in result.error
        assert not any("set-writeable" in str(view.findings) for view in run.node.views())


async def test_disabling_semi_sync_on_a_replica_confirms_no_waiting_commit(make_mariadb_topology, tmp_path):
    topology = make_privileged(make_mariadb_topology(replicas=1))
    _, replica = topology.servers
    wait_until(lambda: "ALL" in str(replica.query(f"SHOW GRANTS FOR {topology.accounts.application.user}")))
    replica.execute("SET GLOBAL rpl_semi_sync_master_timeout = 4294967295, rpl_semi_sync_master_enabled = 1")
    async with operation_runner(topology, tmp_path) as run:
        with connect(replica, topology.accounts.application) as link:
            commit = asyncio.ensure_future(
                asyncio.to_thread(link.query, "INSERT INTO app.written VALUES (1, 0)")
            )
            await run.node.until(lambda: replica.status("Rpl_semi_sync_master_wait_sessions") == "1")
            await run("disable-semi-sync-master", replica)
            with pytest.raises(pymysql.OperationalError):
                await commit


@pytest.mark.parametrize("version", ["", pytest.param("10.5", marks=long)], ids=["default", "10.5"])
async def test_check_and_the_dry_run_name_the_accounts_and_how_to_restrict_them(version, tmp_path_factory):
    stage = Stage(find_mariadbd(version))
    try:
        topology = make_privileged(stage.topology(TopologySpec(1, semi_sync="lossless")))
        master, replica = topology.servers
        master.execute(
            "CREATE ROLE boss, deputy",
            "GRANT ALL PRIVILEGES ON *.* TO boss",
            "GRANT boss TO deputy",
            "CREATE USER batch, retired ACCOUNT LOCK",
            "ALTER USER batch ACCOUNT UNLOCK",
            "GRANT deputy TO batch, retired",
        )
        settings = settings_of(topology.accounts.orchestray, master)
        async with operation_runner(topology, tmp_path_factory.mktemp("node")) as run:

            async def reports():
                notes = (await run(TAKEOVER, master, replica.key, dry_run=True)).plan.notes
                _, report = await asyncio.to_thread(check, tmp_path_factory.mktemp("check"), settings)
                return "\n".join(notes), report

            grant = "GRANT SELECT ON mysql.* TO 'orchestray'@'%'"
            assert all(f"are unknown: run {grant}" in text for text in await reports())
            master.execute(grant)
            note, report = await reports()
            named = f"'{topology.accounts.application.user}'@'%', 'batch'@'%' can write despite read_only"
            assert f"problem: {named}" in report
            revokes = note.partition(f"{named}: run ")[2].splitlines()[0].split("; ")
            assert len(revokes) == 2
            assert all(f"fix: {revoke}" in report for revoke in revokes)
            master.execute(*revokes)
            notes = (await run(TAKEOVER, master, replica.key, dry_run=True)).plan.notes
            assert "despite read_only" not in str(notes)
        wait_until(lambda: replica.variable("gtid_binlog_pos") == master.variable("gtid_binlog_pos"))
        with (
            connect(replica, topology.accounts.application) as link,
            pytest.raises(pymysql.Error, match="1290"),
        ):
            link.query(f"INSERT INTO app.written VALUES ({time.time_ns()}, 0)")
    finally:
        stage.clear()


@pytest.mark.parametrize("version", ["", pytest.param("10.5", marks=long), pytest.param("11.8", marks=long)])
async def test_a_takeover_disconnects_the_callers_of_a_privileged_routine(version, tmp_path_factory):
    stage = Stage(find_mariadbd(version))
    try:
        topology = stage.topology(TopologySpec(1, semi_sync="lossless"))
        (old, new), write = topology.servers, "INSERT INTO app.t VALUES (1)"
        old.execute(
            "GRANT SELECT ON mysql.* TO orchestray",
            "CREATE TABLE app.t (id INT)",
            f"CREATE PROCEDURE app.put() {write}",
            f"CREATE DEFINER = app PROCEDURE app.ordinary() {write}",
            "CREATE FUNCTION app.pure(s TEXT) RETURNS TEXT DETERMINISTIC RETURN REPLACE(s, 'a', 'b')",
        )
        settings = settings_of(topology.accounts.orchestray, old)
        _, report = await asyncio.to_thread(check, tmp_path_factory.mktemp("check"), settings)
        assert "problem: any caller of a routine with a privileged definer (procedure app.put)" in report
        async with operation_runner(topology, tmp_path_factory.mktemp("node")) as run:
            assert "(procedure app.put)" in str((await run(TAKEOVER, old, new.key, dry_run=True)).plan.notes)
            with connect(old, topology.accounts.application) as link:
                assert not (await run(TAKEOVER, old, new.key)).error
                with pytest.raises(pymysql.OperationalError, match=r"2006|2013"):
                    link.query("CALL app.put()")
            new.execute(re.search(r"fix: (ALTER .*)", report)[1])
            assert "despite" not in str((await run(TAKEOVER, new, old.key, dry_run=True)).plan.notes)
            new.execute(
                "CREATE ROLE ops",
                "CREATE USER dba ACCOUNT LOCK",
                "GRANT ALL ON *.* TO ops, dba",
                f"CREATE DEFINER = ops PROCEDURE app.a() {write}",
                "CREATE DEFINER = dba@'192.0.2.1' PROCEDURE app.b() GRANT SELECT ON app.t TO app",
            )
            notes = str((await run(TAKEOVER, new, old.key, dry_run=True)).plan.notes)
            assert "(procedure app.a, procedure app.b)" in notes
    finally:
        stage.clear()


async def test_a_takeover_disconnects_a_privileged_client_whose_query_was_cancelled(
    make_mariadb_topology, tmp_path
):
    topology = make_privileged(make_mariadb_topology(replicas=1, semi_sync="lossless"))
    old, new = topology.servers
    async with operation_runner(topology, tmp_path) as run:
        with connect(old, topology.accounts.application) as link:
            old.execute(f"KILL QUERY {link.thread_id()}")  # a driver's timeout, just after the reply
            assert not (await run(TAKEOVER, old, new.key)).error
            with pytest.raises(pymysql.OperationalError, match=r"2006|2013"):
                link.query("SELECT 1")


@long
async def test_a_role_that_had_super_before_an_upgrade_counts(mariadbd, tmp_path):
    stage = Stage(find_mariadbd("10.5"))
    try:
        topology = stage.topology(TopologySpec(1))
        old, new = topology.servers
        grants = "GRANT SUPER ON *.* TO ops", "GRANT ops TO app", "GRANT SELECT ON mysql.* TO orchestray"
        old.execute("CREATE ROLE ops", *grants)
        wait_until(lambda: new.variable("gtid_binlog_pos") == old.variable("gtid_binlog_pos"))
        for server in (old, new):
            server.use(mariadbd)
            server.restart()
        old.execute("SET GLOBAL read_only = 0")
        revoke = "REVOKE READ_ONLY ADMIN ON *.* FROM 'ops'"
        async with operation_runner(topology, tmp_path) as run:
            assert revoke in str((await run(TAKEOVER, old, new.key, dry_run=True)).plan.notes)
            with connect(old, topology.accounts.application) as link:
                assert not (await run(TAKEOVER, old, new.key)).error
                with pytest.raises(pymysql.OperationalError):
                    link.query("DO 1")
            new.execute(revoke)
            assert "despite" not in str((await run(TAKEOVER, new, old.key, dry_run=True)).plan.notes)
    finally:
        stage.clear()
