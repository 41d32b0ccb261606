"""Every poll that begins after a change of a server shows it, although a poll reads only what has changed."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from unittest import mock

import pymysql
import pytest

from services.model.channel import ThreadState
from services.model.commit_wait import is_waiting_for_ack
from services.model.instance import Instance, Observation
from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.dialect import dialect_for
from services.mysql.watching.watcher import Watcher, WatchPolicy
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.conftest import MakeTopology
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until, wait_until_async

POLICY = WatchPolicy(poll=0.25, heartbeat=0.2)


class Polls:
    """The instances that a watcher reports, each with the time at which its poll began."""

    def __init__(self) -> None:
        self.seen: list[tuple[float, Instance]] = []

    def add(self, observation: Observation) -> None:
        if observation.instance is not None:
            self.seen.append((time.monotonic() - observation.age_seconds, observation.instance))

    async def next(self) -> Instance:
        """Wait for the first poll that begins after this call, and return its instance."""
        now = time.monotonic()
        return await wait_until_async(
            lambda: next((instance for at, instance in self.seen if at > now), None), 5
        )


@asynccontextmanager
async def watched(key: InstanceKey, login: Login) -> AsyncIterator[Polls]:
    polls = Polls()
    watcher = Watcher(key, login, POLICY, polls.add)
    watcher.start()
    try:
        await polls.next()
        await polls.next()  # from now on, each poll is compared with an earlier one
        yield polls
    finally:
        await watcher.stop()


def login_of(topology: MySQLTopology) -> Login:
    return Login(topology.accounts.orchestray.user, topology.accounts.orchestray.password)


@pytest.fixture(params=["make_topology", "make_mariadb_topology"])
def topology(request: pytest.FixtureRequest) -> MySQLTopology:
    make: MakeTopology = request.getfixturevalue(request.param)
    return make(replicas=2)


def _dump_thread_ids(server: MySQLServer) -> set[int]:
    sessions = server.query("SHOW PROCESSLIST")
    return {row["Id"] for row in sessions if str(row["Command"]).startswith("Binlog Dump")}


def _has_replicas(server: MySQLServer, word: str, *replicas: MySQLServer) -> bool:
    """Return whether exactly these replicas are registered and have a binlog dump thread."""
    listed = server.query("SHOW SLAVE HOSTS" if word == "SLAVE" else "SHOW REPLICAS")
    return {row["Port"] for row in listed} == {replica.port for replica in replicas} and len(
        _dump_thread_ids(server)
    ) == len(replicas)


@pytest.mark.long
async def test_the_next_poll_shows_changed_settings_threads_and_source_of_a_replica(
    topology: MySQLTopology,
) -> None:
    flavour, (other, replica) = topology.flavour, topology.replicas
    word = "SLAVE" if flavour.name == "mariadb" else "REPLICA"
    account = topology.accounts.replication
    change_source = flavour.change_source.format(
        host=other.host, port=other.port, user=account.user, password=account.password
    )
    steps: list[tuple[tuple[str, ...], Callable[[Instance], object], object]] = [
        (("SET GLOBAL read_only = 0",), lambda instance: instance.read_only, False),
        (("SET GLOBAL read_only = 1",), lambda instance: instance.read_only, True),
        ((f"STOP {word} SQL_THREAD",), lambda instance: instance.applier_state, ThreadState.STOPPED),
        ((f"STOP {word}", change_source), lambda instance: instance.master_key, other.key),
        ((f"START {word}",), lambda instance: instance.applier_state, ThreadState.RUNNING),
        ((f"STOP {word}", f"RESET {word} ALL"), lambda instance: instance.is_replica, False),
    ]
    async with watched(replica.key, login_of(topology)) as polls:
        for statements, field, expected in steps:
            await asyncio.to_thread(replica.execute, *statements)
            assert field(await polls.next()) == expected, statements
        before = (await polls.next()).self_coordinates
        await asyncio.to_thread(replica.execute, "FLUSH BINARY LOGS")
        assert (await polls.next()).self_coordinates > before


@pytest.mark.long
async def test_the_next_poll_shows_replicas_that_disconnect_and_reconnect(topology: MySQLTopology) -> None:
    master, (first, second) = topology.master, topology.replicas
    word = "SLAVE" if topology.flavour.name == "mariadb" else "REPLICA"
    async with watched(master.key, login_of(topology)) as polls:
        assert (await polls.next()).replicas == tuple(sorted((first.key, second.key)))
        for _ in range(2):
            second.execute(f"STOP {word}")
            killed = _dump_thread_ids(master)  # an idle source does not notice that a replica is gone
            for reader in killed:
                with contextlib.suppress(pymysql.err.OperationalError):  # the thread has already exited
                    master.execute(f"KILL {reader}")
            wait_until(lambda: _has_replicas(master, word, first) and not _dump_thread_ids(master) & killed)  # noqa: B023
            assert (await polls.next()).replicas == (first.key,)
            second.execute(f"START {word}")
            wait_until(lambda: _has_replicas(master, word, first, second))
            assert (await polls.next()).replicas == tuple(sorted((first.key, second.key)))


@pytest.mark.parametrize("fixture", ["stage", "mariadb_stage"])
@pytest.mark.long
async def test_the_next_poll_shows_a_new_report_host_and_server_id_after_a_restart(
    request: pytest.FixtureRequest, fixture: str
) -> None:
    stage: Stage = request.getfixturevalue(fixture)
    server = stage.server()
    async with watched(server.key, Login(server.user, server.password)) as polls:
        before = await polls.next()
        server.options |= {"server-id": "4711", "report-host": "renamed.example"}
        server.write_configuration()
        restarted_at = time.monotonic()
        await asyncio.to_thread(server.restart)
        after = await polls.next()
    assert (after.server_id, after.reported_host) == (4711, "renamed.example")
    assert (before.server_id, before.reported_host) != (4711, "renamed.example")
    assert after.uptime_seconds <= time.monotonic() - restarted_at + 1


@pytest.mark.long
async def test_the_next_poll_shows_a_different_server_behind_the_same_address(
    mysql_server: StandaloneServer, mariadb_server: StandaloneServer
) -> None:
    """This happens after an upgrade, or when a proxy or an IP address is moved."""
    for server in (mysql_server, mariadb_server):
        server.execute(
            "CREATE USER either@'%' IDENTIFIED BY 'x'", "GRANT ALL PRIVILEGES ON *.* TO either@'%'"
        )
    try:
        async with Proxy(mysql_server.key) as proxy, watched(proxy.key, Login("either", "x")) as polls:
            before = await polls.next()
            proxy._target = mariadb_server.key
            ours = "SELECT ID AS id FROM information_schema.processlist WHERE USER = 'either'"
            for session in mysql_server.query(ours):
                mysql_server.execute(f"KILL {session['id']}")
            after = await polls.next()
    finally:
        for server in (mysql_server, mariadb_server):
            server.execute("DROP USER either@'%'")
    assert (before.flavor, after.flavor) == ("MySQL", "MariaDB")
    assert before.server_uuid
    assert after.server_uuid == ""


@pytest.mark.long
async def test_a_requested_check_is_reported_immediately_even_during_a_burst(
    mariadb_server: StandaloneServer,
) -> None:
    """The checks of the burst itself are not reported if they find nothing new."""
    polls, login = Polls(), Login(mariadb_server.user, mariadb_server.password)
    watcher = Watcher(mariadb_server.key, login, WatchPolicy(poll=60.0), polls.add)
    watcher.start()
    try:
        await wait_until_async(lambda: polls.seen)
        # The burst outlasts the wait for the report.
        with mock.patch("services.mysql.watching.watcher.BURST_SECONDS", (0.0, 600.0, 600.0)):
            watcher.check_now(burst=True)
            await asyncio.sleep(0.1)
            began = time.monotonic()
            watcher.check_now()
            await polls.next()
        check_speed(time.monotonic() - began, 0.5)
    finally:
        await watcher.stop()


async def test_enabled_semi_sync_is_reported_by_the_first_check_of_a_burst(
    mariadb_server: StandaloneServer,
) -> None:
    """Until that report, a master that the policy has just protected seems to have lost its protection."""
    polls, login = Polls(), Login(mariadb_server.user, mariadb_server.password)
    watcher = Watcher(mariadb_server.key, login, WatchPolicy(poll=600.0), polls.add)
    watcher.start()
    try:
        await wait_until_async(lambda: polls.seen)
        with mock.patch("services.mysql.watching.watcher.BURST_SECONDS", (0.0, 600.0, 600.0)):
            mariadb_server.execute("SET GLOBAL rpl_semi_sync_master_enabled = ON")
            watcher.check_now(burst=True)
            await wait_until_async(lambda: polls.seen[-1][1].semi_sync_master_enabled)
    finally:
        mariadb_server.execute("SET GLOBAL rpl_semi_sync_master_enabled = OFF")
        await watcher.stop()


@pytest.mark.parametrize("wait_point", ["AFTER_SYNC", "AFTER_COMMIT"])
async def test_a_burst_reports_a_wait_until_it_has_ended(
    make_each_topology: MakeTopology, wait_point: str
) -> None:
    """A burst follows each reconnect of a replica. After the wait, a release of commits would be needless."""
    topology, seen = make_each_topology(replicas=1), list[Observation]()
    master, (replica,) = topology.master, topology.replicas
    master.execute(master.flavour.to_dialect(f"SET GLOBAL rpl_semi_sync_source_wait_point = {wait_point}"))
    replica.execute(replica.flavour.to_dialect("STOP REPLICA IO_THREAD"))
    watcher = Watcher(master.key, login_of(topology), POLICY, seen.append)

    def write(statement: str) -> asyncio.Future[object]:
        return asyncio.ensure_future(asyncio.to_thread(master.execute, statement, timeout_seconds=60))

    async def check() -> Observation:
        seen.clear()
        watcher.check_now()
        return await wait_until_async(lambda: next((one for one in seen if one.is_awaited), None))

    waiting = [write("CREATE DATABASE first")]
    watcher.start()
    try:
        await wait_until_async(lambda: seen and is_waiting_for_ack(seen[-1].commit_wait))
        with mock.patch("services.mysql.watching.watcher.BURST_SECONDS", (0.0, *[600.0] * 9)):
            watcher.check_now(burst=True)
            if wait_point == "AFTER_COMMIT":  # MariaDB would otherwise lock its binary log
                logged = master.query(status := dialect_for(master.variable("version")).binary_log_status)
                waiting.append(write("CREATE DATABASE second"))
                await wait_until_async(lambda: master.query(status) != logged)
            assert is_waiting_for_ack((await check()).commit_wait)
            await asyncio.to_thread(replica.execute, replica.flavour.to_dialect("START REPLICA IO_THREAD"))
            await asyncio.gather(*waiting)
            await write("DROP DATABASE first")
            polled = await check()
    finally:
        await watcher.stop()
    assert polled.instance is not None and polled.commit_wait is None
