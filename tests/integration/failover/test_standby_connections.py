"""Standby connections, and the round trips of a failover."""

import asyncio

import pytest

from services.changes.sessions import Sessions
from services.mysql.connection import Login
from services.mysql.watching.standby import StandbyConnections
from services.planning.timing import Timing
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


class FixedLease:
    setup, term, holder = "standby", 1, "a"

    def remaining_seconds(self):
        return 60.0


def _sessions_of(server):
    rows = server.query("SHOW PROCESSLIST")
    return {row["Id"] for row in rows if row["User"] == server.user and row["Command"] == "Sleep"}


@pytest.fixture
async def standing_by(stage):
    server, standby = stage.server(), StandbyConnections()
    login = Login(server.user, server.password)
    await standby.keep([server.key], login)
    sessions = Sessions(login, FixedLease(), Timing(), standby=standby)
    yield server, standby, sessions
    await sessions.close()
    standby.close()


async def test_a_session_reuses_the_standby_connection(standing_by):
    server, _, sessions = standing_by
    (idle,) = _sessions_of(server)
    assert server.query("SELECT IS_USED_LOCK('orchestray:standby') AS holder") == [{"holder": None}]
    assert (await sessions.on(server.key)).thread_id == idle


async def test_a_lost_connection_is_replaced(standing_by):
    server, _, sessions = standing_by
    (idle,) = _sessions_of(server)
    server.execute(f"KILL {idle}")  # the event loop has not noticed it yet
    assert (await sessions.on(server.key)).thread_id != idle


async def test_an_unresponsive_standby_connection_is_replaced_instead_of_failing_the_server(standing_by):
    server, _, sessions = standing_by
    (idle,) = _sessions_of(server)
    server.pause()
    asyncio.get_running_loop().call_later(0.5, server.resume)
    assert (await sessions.on(server.key, timeout=20)).thread_id != idle


async def test_standby_connections_are_closed_when_the_login_changes(standing_by):
    server, standby, _ = standing_by
    await standby.keep([server.key], Login(server.user, "rotated"))
    await wait_until_async(lambda: not _sessions_of(server))


async def test_a_replica_status_is_read_once_even_if_its_applier_checkpoint_is_behind(make_topology):
    harness = RecoveryHarness(make_topology(replicas=2))
    for replica in harness.replicas:
        replica.execute("SET GLOBAL replica_checkpoint_period = 600000", "STOP REPLICA", "START REPLICA")
    harness.create_table()
    harness.write(1, 2, 3)
    await wait_until_async(lambda: all(len(harness.rows(replica)) == 3 for replica in harness.replicas))
    await harness.poll_all()
    for replica in harness.replicas:
        (status,) = replica.query("SHOW REPLICA STATUS")
        assert status["Exec_Source_Log_Pos"] != status["Read_Source_Log_Pos"]
        start_general_log(replica)
    harness.master.kill()
    successor = harness.server((await harness.recover()).successor)
    (follower,) = (replica for replica in harness.replicas if replica is not successor)
    assert replicates_from(follower, successor)
    assert len(general_log(follower, "replication_connection_configuration")) == 1
    assert not general_log(follower, "SET GLOBAL rpl_semi_sync_replica_enabled")
