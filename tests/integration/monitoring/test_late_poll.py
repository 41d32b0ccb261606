"""Polls that are late, or whose result is transient, are handled without waiting for the usual interval."""

from __future__ import annotations

import pytest

from services.model.instance import CheckOutcome, Observation
from services.mysql.connection import Login
from services.mysql.polling.poll_queries import PollQuery, Topic
from services.mysql.watching.watcher import Watcher, WatchPolicy
from services.planning.fitness import is_offline
from tests.conftest import MakeTopology
from tests.support.mysql.servers import StandaloneServer
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


async def test_a_hanging_poll_is_reported_as_a_failed_check(
    mariadb_server: StandaloneServer,
) -> None:
    seen: list[Observation] = []
    policy = WatchPolicy(poll=0.1, heartbeat=0.1, read_timeout=20.0, late_after=0.5)
    login = Login(mariadb_server.user, mariadb_server.password)
    watcher = Watcher(mariadb_server.key, login, policy, seen.append)
    watcher.start()
    try:
        await wait_until_async(lambda: seen)
        polled = watcher._checks.server
        assert polled is not None
        polled._queries = (PollQuery(Topic.VARIABLES, "DO SLEEP(4)", is_vital=True),)
        await wait_until_async(lambda: seen[-1].outcome is CheckOutcome.FAILED, 3, lambda: seen[-1])
        assert seen[-1].error.startswith("accepts connections, but has not responded to a poll for ")
        assert not any(observation.outcome.is_connection_failure for observation in seen), "it is alive"
    finally:
        await watcher.stop()


async def test_a_replica_that_mysql_counts_twice_is_counted_again_soon(make_topology: MakeTopology) -> None:
    topology, counts = make_topology(replicas=2), []
    account = topology.accounts.orchestray

    def record(seen: Observation) -> None:
        if seen.instance is not None:
            counts.append(seen.instance.semi_sync_master_clients)

    async def is_counted_twice() -> bool:
        topology.replicas[0].execute("STOP REPLICA IO_THREAD")
        topology.replicas[0].execute("START REPLICA IO_THREAD")
        for _ in range(10):
            counts.clear()
            watcher.check_now()
            if (await wait_until_async(lambda: counts))[-1] > 2:
                return True
        return False

    watcher = Watcher(
        topology.master.key, Login(account.user, account.password), WatchPolicy(poll=600), record
    )
    watcher.start()
    try:
        await wait_until_async(is_counted_twice, 40)
        await wait_until_async(lambda: counts[-1] == 2, 20, lambda: counts)
    finally:
        await watcher.stop()


@pytest.mark.parametrize("light", [False, True])
async def test_the_poll_that_finds_the_replicas_gone_also_finds_offline_mode(make_topology, light):
    topology = make_topology(replicas=1)
    master, account = topology.master, topology.accounts.orchestray
    checks = Watcher(master.key, Login(account.user, account.password), WatchPolicy(), print)._checks

    async def poll_with(clients):
        polled = (await checks.check(light=light, is_requested=False, sent=None)).instance
        return polled.semi_sync_master_clients == clients and polled

    try:
        await wait_until_async(lambda: poll_with(1))
        master.execute("SET GLOBAL offline_mode = ON")
        assert is_offline(await wait_until_async(lambda: poll_with(0)))
    finally:
        checks.disconnect()


async def test_a_light_poll_reports_the_current_uptime(
    mysql_server: StandaloneServer, mariadb_server: StandaloneServer
) -> None:
    """After a refresh on another connection, an older uptime would count as a restart."""

    async def check(server: StandaloneServer) -> None:
        seen: list[Observation] = []
        watcher = Watcher(server.key, Login(server.user, server.password), WatchPolicy(poll=600), seen.append)
        watcher.start()
        try:
            first = (await wait_until_async(lambda: seen))[0].instance.uptime_seconds
            await wait_until_async(lambda: int(server.status("Uptime")) > first)
            seen.clear()
            watcher.check_now(burst=True, light=True)
            assert (await wait_until_async(lambda: seen))[0].instance.uptime_seconds > first
        finally:
            await watcher.stop()

    await check(mysql_server)
    await check(mariadb_server)


async def test_a_connection_that_is_closed_during_a_burst_is_noticed_at_once(
    mariadb_server: StandaloneServer, monkeypatch
) -> None:
    monkeypatch.setattr("services.mysql.watching.watcher.BURST_SECONDS", (0.0, 60.0, 60.0))
    seen: list[Observation] = []
    login = Login(mariadb_server.user, mariadb_server.password)
    watcher = Watcher(mariadb_server.key, login, WatchPolicy(poll=600), seen.append)
    watcher.start()
    try:
        await wait_until_async(lambda: seen)
        polled = watcher._checks.server
        (rows,) = await polled.connection.query("SELECT CONNECTION_ID() AS id", timeout=20)
        watcher.check_now(burst=True)
        await wait_until_async(lambda: len(watcher._burst) == 1)  # it is in the first long pause
        mariadb_server.execute(f"KILL {rows[0]['id']}")
        await wait_until_async(lambda: watcher._checks.server not in (None, polled), 10)
    finally:
        await watcher.stop()
