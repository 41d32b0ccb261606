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
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.changes.takeovers import take_over
from tests.support.hosts.promises import check_speed
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage, connect
from tests.support.mysql.writing_client import WritingClient, writing
from tests.support.waiting import wait_until


@pytest.fixture
def harness(mariadbd: Mysqld) -> Iterator[RecoveryHarness]:
    stage = Stage(mariadbd)
    with ExitStack() as cleanup:
        cleanup.callback(stage.clear)
        yield RecoveryHarness(stage.topology(TopologySpec(replicas=2, semi_sync="lossless")))


async def _take_over(
    harness: RecoveryHarness, master: MySQLServer, new: InstanceKey, account: Account
) -> tuple[ChangeResult, WritingClient]:
    servers = [master, *(server for server in harness.topology.servers if server is not master)]
    master.execute("DROP TABLE IF EXISTS app.acknowledged")
    with writing(servers, account) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        outcome = await take_over(harness, new, master=master.key)
        wait_until(lambda: len(client.acknowledged[new.port]) > 50, describe=f"writes on {new}")
    return outcome, client


def _assert_healthy(
    harness: RecoveryHarness, outcome: ChangeResult, client: WritingClient, new: MySQLServer
) -> None:
    assert (outcome.error, outcome.successor, outcome.failures) == ("", new.key, {})
    assert harness.writable() == [new]
    for server in harness.topology.servers:
        if server is not new:
            wait_until(lambda server=server: replicates_from(server, new), describe=f"{server} follows {new}")
        wait_until(lambda server=server: not client.missing_on(server), describe=f"rows on {server}")


async def test_a_takeover_and_a_takeover_back_lose_no_writes(harness: RecoveryHarness) -> None:
    application = harness.topology.accounts.application
    first, second = harness.master, harness.replicas[0]
    for old, new in ((first, second), (second, first)):
        outcome, client = await _take_over(harness, old, new.key, application)
        _assert_healthy(harness, outcome, client, new)
        check_speed(client.longest_gap, 0.5)


async def test_connections_that_are_exempt_from_read_only_are_killed(harness: RecoveryHarness) -> None:
    """Such a client would keep writing to the old master. Once killed, it writes to any server that accepts
    it.
    """
    privileged = Account.named("strong")
    (old,) = harness.writable()
    old.execute(
        f"CREATE USER '{privileged.user}'@'%' IDENTIFIED BY '{privileged.password}'",
        f"GRANT ALL PRIVILEGES ON *.* TO '{privileged.user}'@'%'",
        f"GRANT SELECT ON mysql.* TO '{harness.topology.accounts.orchestray.user}'@'%'",
    )
    for server in harness.topology.servers:
        users = "SELECT 1 FROM mysql.user WHERE user = 'strong'"
        wait_until(lambda server=server, users=users: server.query(users))
    new = next(server for server in harness.replicas if server is not old)
    old.execute("DROP TABLE IF EXISTS app.acknowledged")
    unprivileged = connect(old, harness.topology.accounts.application, timeout_seconds=10)
    with writing([old], privileged) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        privileged_ids = _connection_ids(old, privileged.user)
        outcome = await take_over(harness, new.key, master=old.key)
        assert not privileged_ids & _connection_ids(old, privileged.user)
    assert outcome.successor == new.key
    assert unprivileged.thread_id() in _connection_ids(old, harness.topology.accounts.application.user), (
        "it may stay"
    )
    unprivileged.close()


def _connection_ids(server: MySQLServer, user: str) -> set[int]:
    return {int(row["Id"]) for row in server.query("SHOW PROCESSLIST") if row["User"] == user}
