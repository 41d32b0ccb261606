"""Planned takeovers on MariaDB by GTID, including one with a client that is exempt from read_only."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from services.changes.results import ChangeResult
from services.model.keys import InstanceKey
from services.sandbox.accounts import Account
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_world import World, follows
from tests.support.changes.taking_over import take_over
from tests.support.hosts.promises import check_speed
from tests.support.mysql.servers import Stage, connect, wait_until
from tests.support.mysql.writing_client import WritingClient, writing


@pytest.fixture
def world(mariadbd: Mysqld) -> Iterator[World]:
    stage = Stage(mariadbd)
    with ExitStack() as cleanup:
        cleanup.callback(stage.clear)
        yield World(stage.topology(TopologySpec(replicas=2, semi_sync="lossless")))


async def _take_over(
    world: World, master: MySQLServer, new: InstanceKey, account: Account
) -> tuple[ChangeResult, WritingClient]:
    servers = [master, *(server for server in world.topology.servers if server is not master)]
    master.execute("DROP TABLE IF EXISTS app.acknowledged")
    with writing(servers, account) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        outcome = await take_over(world, new, master=master.key)
        wait_until(lambda: len(client.acknowledged[new.port]) > 50, describe=f"writes on {new}")
    return outcome, client


def _assert_healthy(world: World, outcome: ChangeResult, client: WritingClient, new: MySQLServer) -> None:
    assert (outcome.error, outcome.successor, outcome.failures) == ("", new.key, {})
    assert world.writable() == [new]
    for server in world.topology.servers:
        if server is not new:
            wait_until(lambda server=server: follows(server, new), describe=f"{server} follows {new}")
        wait_until(lambda server=server: not client.missing_on(server), describe=f"rows on {server}")


async def test_a_takeover_and_a_takeover_back_lose_no_writes(world: World) -> None:
    application = world.topology.accounts.application
    first, second = world.master, world.replicas[0]
    for old, new in ((first, second), (second, first)):
        outcome, client = await _take_over(world, old, new.key, application)
        _assert_healthy(world, outcome, client, new)
        check_speed(client.longest_gap, 0.5)


async def test_connections_that_are_exempt_from_read_only_are_killed(world: World) -> None:
    """Such a client would keep writing to the old master. Once killed, it writes to any server that accepts
    it.
    """
    privileged = Account.named("strong")
    (old,) = world.writable()
    old.execute(
        f"CREATE USER '{privileged.user}'@'%' IDENTIFIED BY '{privileged.password}'",
        f"GRANT ALL PRIVILEGES ON *.* TO '{privileged.user}'@'%'",
        f"GRANT SELECT ON mysql.* TO '{world.topology.accounts.orchestray.user}'@'%'",
    )
    for server in world.topology.servers:
        users = "SELECT 1 FROM mysql.user WHERE user = 'strong'"
        wait_until(lambda server=server, users=users: server.query(users))
    new = next(server for server in world.replicas if server is not old)
    old.execute("DROP TABLE IF EXISTS app.acknowledged")
    unprivileged = connect(old, world.topology.accounts.application, timeout_seconds=10)
    with writing([old], privileged) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        privileged_ids = _connection_ids(old, privileged.user)
        outcome = await take_over(world, new.key, master=old.key)
        assert not privileged_ids & _connection_ids(old, privileged.user)
    assert outcome.successor == new.key
    assert unprivileged.thread_id() in _connection_ids(old, world.topology.accounts.application.user), (
        "it may stay"
    )
    unprivileged.close()


def _connection_ids(server: MySQLServer, user: str) -> set[int]:
    return {int(row["Id"]) for row in server.query("SHOW PROCESSLIST") if row["User"] == user}
