"""The fences that stop late statements from a paused leader, on a hung server or behind a lock."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator

import pytest

from services.changes.failover import interrupted_promotion
from services.changes.step_errors import RecoveryInterruptedError
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalPhase
from services.mysql.connection import Login, Row
from services.mysql.errors import LostError, StatementError
from services.mysql.session import _STATEMENT_SECONDS, FencedSession, LeaseEndedError, NewerTermError
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from tests.conftest import MakeTopology
from tests.support.changes.fakes import FakeLease
from tests.support.changes.paused_leader import STATEMENT
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.paths import ROOT
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long

_SET_READ_ONLY = ("SET GLOBAL super_read_only = 1",)
_TABLE = ("CREATE DATABASE IF NOT EXISTS d", "CREATE TABLE IF NOT EXISTS d.t (id INT PRIMARY KEY)")


class ExpiringLease(FakeLease):
    """A lease that expires at a fixed time, as real ones do."""

    def __init__(self, term: int, seconds: float) -> None:
        super().__init__(term, seconds)
        self.ends_at: float | None = time.monotonic() + seconds
        """While this is None, the lease always has ``seconds`` left."""

    def superseded(self, where: InstanceKey) -> None:
        return

    def remaining_seconds(self) -> float:
        return self.seconds if self.ends_at is None else self.ends_at - time.monotonic()


@pytest.fixture(scope="module")
def shared_server(mysqld: Mysqld) -> Iterator[StandaloneServer]:
    stage = Stage(mysqld)
    yield stage.server()
    stage.clear()


@pytest.fixture
def server(shared_server: StandaloneServer) -> Iterator[StandaloneServer]:
    """Yield a server that is read-only, like a candidate, with an empty and enabled general log."""
    shared_server.execute(*_SET_READ_ONLY)
    start_general_log(shared_server)
    yield shared_server
    shared_server.resume()


def _login(server: StandaloneServer) -> Login:
    return Login(server.user, server.password)


async def _session(
    server: StandaloneServer, term: int = 7, seconds: float = 30.0, key: InstanceKey | None = None
) -> FencedSession:
    return await FencedSession.open(key or server.key, _login(server), ExpiringLease(term, seconds))


@pytest.fixture
async def open_sessions() -> AsyncIterator[list[FencedSession]]:
    """Yield a list of sessions that are closed when the test ends."""
    sessions: list[FencedSession] = []
    yield sessions
    for session in sessions:
        await session.close()


def _is_read_only(server: StandaloneServer) -> bool:
    return (server.variable("read_only"), server.variable("super_read_only")) == ("1", "1")


# Terms


@pytest.mark.essential
async def test_a_newer_term_kills_the_session_of_an_older_term(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    old = await _session(server, term=7)
    open_sessions.append(old)
    await old.act("SET GLOBAL max_connections = 70", step="1")
    new = await _session(server, term=8)
    open_sessions.append(new)
    with pytest.raises(LostError):
        await old.act("SET GLOBAL max_connections = 71", step="2")
    with pytest.raises(NewerTermError, match="a newer term than 7"):
        await _session(server, term=7)
    await new.act("SET GLOBAL max_connections = 80", step="1")
    assert server.variable("max_connections") == "80"
    assert not general_log(server, "max_connections = 71")


async def test_a_term_can_replace_its_own_session(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    """A session can be lost for unrelated reasons while the term continues."""
    first = await _session(server)
    open_sessions.append(first)
    second = await _session(server)
    open_sessions.append(second)
    await second.act("SET GLOBAL max_connections = 72", step="1")
    assert server.variable("max_connections") == "72"


async def test_a_newer_term_also_kills_the_waiting_second_session_of_an_older_term(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    old = await _session(server, term=7)
    secondary = await old.second_session()
    open_sessions += [old, secondary]
    waiting = asyncio.ensure_future(secondary.act("DO SLEEP(30)", step="1", timeout=20))
    await wait_until_async(lambda: general_log(server, "SLEEP(30)"))
    with pytest.raises(StatementError, match="still waiting on this server"):
        await old.second_session()
    await old.act("SET GLOBAL max_connections = 81", step="2")
    open_sessions.append(await _session(server, term=8))
    with pytest.raises(LostError):
        await asyncio.wait_for(waiting, 10)
    assert server.variable("max_connections") == "81"


async def test_a_second_session_cannot_act_after_the_first_has_lost_its_lock(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    session = await _session(server)
    secondary = await session.second_session()
    open_sessions += [session, secondary]
    await secondary.act("SET GLOBAL max_connections = 82", step="1")
    await session.read("SELECT RELEASE_ALL_LOCKS() AS released")
    with pytest.raises(LeaseEndedError, match="guard stopped"):
        await secondary.act("SET GLOBAL max_connections = 83", step="2")
    assert server.variable("max_connections") == "82"


async def test_setups_do_not_fence_each_other(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    ours = await _session(server, term=7)
    open_sessions.append(ours)
    other = FakeLease(term=99)
    other.setup = "another"
    open_sessions.append(await FencedSession.open(server.key, _login(server), other))
    await ours.act("SET GLOBAL max_connections = 73", step="1")
    assert server.variable("max_connections") == "73"


@pytest.mark.essential
async def test_a_statement_is_not_executed_without_the_lock(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    """If a term loses its lock but keeps its session, the guard before the statement stops it."""
    session = await _session(server)
    open_sessions.append(session)
    await session.read("SELECT RELEASE_ALL_LOCKS() AS released")
    with pytest.raises(LeaseEndedError, match="guard stopped"):
        await session.act("SET GLOBAL max_connections = 74", step="1")
    assert server.variable("max_connections") != "74"


async def test_a_term_that_has_ended_does_not_even_connect(server: StandaloneServer) -> None:
    with pytest.raises(LeaseEndedError):
        await _session(server, seconds=-0.1)
    assert not general_log(server, "orchestray:")


# Deadlines


@pytest.mark.essential
async def test_a_statement_that_arrives_after_the_deadline_is_not_executed(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    async with Proxy(server.key) as proxy:
        session = await _session(server, key=proxy.key)
        open_sessions.append(session)
        await session.act("SET GLOBAL max_connections = 75", step="1")
        await _expire_in_transit(session, "max_connections = 76", proxy.hold)
        acting = asyncio.ensure_future(session.act("SET GLOBAL max_connections = 76", step="2", timeout=30))
        await wait_until_async(lambda: session._lease.remaining_seconds() < -0.1)
        proxy.release()
        with pytest.raises(LeaseEndedError, match="guard stopped step 2"):
            await acting
    assert server.variable("max_connections") == "75"


async def test_set_writable_has_no_effect_if_it_arrives_after_the_deadline(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    async with Proxy(server.key) as proxy:
        session = await _session(server, key=proxy.key)
        open_sessions.append(session)
        await _expire_in_transit(session, "SET GLOBAL read_only", proxy.hold)
        making_writable = asyncio.ensure_future(session.set_writable(step="3", timeout=30))
        await wait_until_async(lambda: session._lease.remaining_seconds() < -0.1)
        proxy.release()
        with pytest.raises(LeaseEndedError):
            await making_writable
    assert _is_read_only(server)
    assert general_log(server, "DO IF("), "it did arrive"


async def _expire_in_transit(
    session: FencedSession, statement: str, hook: Callable[[], None], reply_seconds: float = 30
) -> None:
    """Run ``hook`` after the last check, just before ``statement`` is sent, and end the lease 0.3 s later.

    Neither the lease nor the session expires earlier, however long the preceding steps take.
    """
    await session.act("SET SESSION wait_timeout = 60", step="0")
    query, lease = session._connection.query, session._lease
    assert isinstance(lease, ExpiringLease)
    lease.ends_at, lease.seconds = None, 0.3

    async def hooked(sql: str, *, timeout: float) -> list[list[Row]]:
        if statement not in sql:
            return await query(sql, timeout=timeout)
        lease.ends_at = time.monotonic() + lease.seconds
        hook()
        return await query(sql, timeout=reply_seconds)

    session._connection.query = hooked  # type: ignore[method-assign]


async def test_set_writable_has_no_effect_if_it_waits_on_the_server_past_its_deadline(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    """The statement contains the deadline, so it changes nothing if it runs late, even without its guard."""
    session = await _session(server)
    open_sessions.append(session)
    await session.set_writable(step="3")
    assert not _is_read_only(server)
    (statement,) = (entry.text for entry in general_log(server, "SET GLOBAL read_only = IF"))
    server.execute(*_SET_READ_ONLY)
    # In this time zone, the server's clock is a minute ahead of UTC, and so past the lease of 30 s.
    server.execute("SET SESSION time_zone = '+00:01'", statement)
    assert _is_read_only(server)


@pytest.mark.parametrize(
    "lock",
    ["FLUSH TABLES WITH READ LOCK", "LOCK INSTANCE FOR BACKUP", "START TRANSACTION WITH CONSISTENT SNAPSHOT"],
)
async def test_locks_of_other_clients_do_not_delay_set_writable(
    server: StandaloneServer, open_sessions: list[FencedSession], lock: str
) -> None:
    session = await _session(server)
    open_sessions.append(session)
    with server.root() as other, other.cursor() as cursor:
        cursor.execute(lock)
        await session.set_writable(step="3", timeout=30)  # a wait would end with a lock wait timeout
    assert server.variable("read_only") == server.variable("super_read_only") == "0"


async def test_set_read_only_behind_a_table_lock_times_out_promptly(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    """The server reports a lock wait timeout before the client's timeout, and nothing happens later."""
    session = await _session(server)
    open_sessions.append(session)
    await session.set_writable(step="3")
    server.execute(*_TABLE)
    with server.root() as other, other.cursor() as cursor:
        cursor.execute("LOCK TABLES d.t WRITE")
        began = time.monotonic()
        with pytest.raises(StatementError) as refused:
            await session.set_read_only(step="4", timeout=30)
        assert refused.value.errno == 1205
        check_speed(time.monotonic() - began, 1.5)
    (row,) = await session.read("SELECT @@lock_wait_timeout AS seconds")
    assert int(row["seconds"]) < _STATEMENT_SECONDS
    assert server.variable("super_read_only") == "0"
    await session.set_read_only(step="5")
    assert _is_read_only(server)


async def test_a_statement_behind_a_metadata_lock_times_out(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    session = await _session(server)
    open_sessions.append(session)
    await session.set_writable(step="3")
    server.execute(*_TABLE)
    with server.root() as other, other.cursor() as cursor:
        cursor.execute("LOCK TABLES d.t READ")
        with pytest.raises(StatementError) as refused:
            await session.act("DROP TABLE d.t", step="4", timeout=30)
        assert refused.value.errno == 1205
    assert server.query("SHOW TABLES FROM d LIKE 't'")


async def test_a_server_that_hangs_during_set_writable_past_the_deadline_stays_read_only(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    session = await _session(server)
    open_sessions.append(session)
    await _expire_in_transit(session, "SET GLOBAL read_only", server.pause, reply_seconds=0.3)
    with pytest.raises(LostError):
        await session.set_writable(step="3", timeout=30)
    await wait_until_async(lambda: session._lease.remaining_seconds() < 0)
    server.resume()
    wait_until(lambda: general_log(server, "DO IF("), describe="the packet is read after all")
    wait_until(lambda: not _sessions_of(server), describe="and its session ends")
    assert _is_read_only(server)
    assert not general_log(server, "SET GLOBAL read_only")


def _sessions_of(server: StandaloneServer) -> list[int]:
    rows = server.query(
        "SELECT ID AS id FROM information_schema.processlist WHERE USER = %s", (StandaloneServer.user,)
    )
    return [int(row["id"]) for row in rows]


# A paused leader


@pytest.mark.essential
@pytest.mark.parametrize("order", ["act", "freeze"])
def test_a_paused_leader_changes_nothing_after_it_resumes(server: StandaloneServer, order: str) -> None:
    """It is paused while its session is idle, or between the last check and sending the statement."""
    given = {"port": server.port, "user": server.user, "password": server.password, "term": 7}
    command = [sys.executable, "-m", "tests.support.changes.paused_leader", json.dumps(given)]
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=ROOT,
    ) as leader:
        try:
            assert leader.stdin is not None
            assert leader.stdout is not None
            word, thread_id = leader.stdout.readline().split()
            assert word == "ready"
            if order == "freeze":
                leader.stdin.write("freeze\n")
                leader.stdin.flush()
            else:
                leader.send_signal(signal.SIGSTOP)
            wait_until(lambda: int(thread_id) not in _sessions_of(server), 5, "its session ends by itself")
            leader.send_signal(signal.SIGCONT)
            said, _ = leader.communicate(None if order == "freeze" else "act\n", timeout=10)
        finally:
            leader.kill()
    assert said.startswith("LostError"), said
    assert not general_log(server, STATEMENT)
    assert server.variable("max_connections") != "77"


async def test_an_idle_session_is_kept_alive(
    server: StandaloneServer, open_sessions: list[FencedSession]
) -> None:
    session = await _session(server)
    open_sessions.append(session)
    await asyncio.sleep(3.2)  # three times its wait_timeout
    await session.act("SET GLOBAL max_connections = 78", step="1")
    assert server.variable("max_connections") == "78"


# A recovery's statements in the general log


_HARMLESS = re.compile(
    r"(SELECT|SHOW|DO IF|SET NAMES|SET SESSION (wait_timeout|sql_auto_is_null))\b"
    r"|/\*!\d+ SET SESSION TRANSACTION\b",
    re.IGNORECASE,
)


@pytest.mark.essential
async def test_every_changing_statement_is_guarded_and_tagged_with_its_term_and_step(
    make_topology: MakeTopology,
) -> None:
    harness = RecoveryHarness(make_topology(replicas=2))
    harness.create_table()
    harness.write(1)
    await harness.poll_all()
    harness.master.kill()
    for server in harness.replicas:
        start_general_log(server)
    outcome = await harness.recover()
    harness.assert_sound(outcome)
    changed: list[str] = []
    for server in harness.replicas:
        user = harness.topology.accounts.orchestray.user
        logins = {
            entry.connection_id for entry in general_log(server, f"{user}@") if entry.command == "Connect"
        }
        sent = [entry for entry in general_log(server) if entry.connection_id in logins]
        texts = [entry.text for entry in sent if entry.command == "Query"]
        changing = [text for text in texts if not _HARMLESS.match(text)]
        assert changing
        assert all(re.match(r"/\* orchestray term=7 step=\d+ \*/ ", text) for text in changing), changing
        for place, text in enumerate(texts):
            if text in changing:
                assert texts[place - 1].startswith("DO IF(SYSDATE(6) < "), "its guard precedes it"
        changed += changing
    assert any("SET GLOBAL read_only = IF(SYSDATE(6) < " in text for text in changed)
    assert any("CHANGE REPLICATION SOURCE" in text for text in changed)


# A candidate that hangs just before it is made writable


async def test_a_candidate_that_hangs_before_it_is_made_writable_is_skipped(
    make_topology: MakeTopology,
) -> None:
    harness = RecoveryHarness(make_topology(replicas=2))
    harness.create_table()
    harness.write(1)
    await harness.poll_all()
    chosen, other = harness.replicas
    harness.register(chosen, promotion_rule="prefer")
    harness.master.kill()

    async def hang() -> None:
        chosen.pause()
        await asyncio.sleep(0.05)

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, hang)
    try:
        outcome = await harness.recover()
    finally:
        chosen.resume()
    assert outcome.successor == other.key and harness.writable() == [other]


async def test_a_leader_pause_before_the_promotion_does_not_interrupt_the_failover(
    make_each_topology: MakeTopology,
) -> None:
    harness = RecoveryHarness(make_each_topology(replicas=1, semi_sync=None))
    await harness.poll_all()
    (replica,) = harness.replicas
    harness.master.kill()

    async def pause() -> None:  # it blocks the event loop, so no ping keeps the session alive
        wait_until(lambda: replica.query("SELECT IS_USED_LOCK('orchestray:test') AS id") == [{"id": None}])

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, pause)
    assert (await harness.recover()).has_successor
    assert harness.writable() == [replica]


async def test_sessions_release_their_locks_even_if_closing_them_is_cancelled(
    make_mariadb_topology: MakeTopology,
) -> None:
    harness = RecoveryHarness(make_mariadb_topology(replicas=1))
    sessions = harness.environment().sessions
    session = await sessions.on(harness.master.key)
    closing = asyncio.ensure_future(sessions.close())
    await asyncio.sleep(0)
    closing.cancel()
    await asyncio.wait({closing})
    assert session.closed


async def test_a_candidate_that_dies_while_it_is_made_writable_is_not_the_successor(
    make_topology: MakeTopology, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(interrupted_promotion, "_RESUME_PATIENCE_SECONDS", 0.3)
    harness = RecoveryHarness(make_topology(replicas=2))
    await harness.poll_all()
    chosen = harness.replicas[0]
    harness.register(chosen, promotion_rule="must")
    harness.master.kill()

    prepare = FencedSession.prepare_set_writable

    async def die_after_the_last_check(session, **options) -> None:
        await prepare(session, **options)
        await asyncio.to_thread(chosen.kill)

    monkeypatch.setattr(FencedSession, "prepare_set_writable", die_after_the_last_check)
    with pytest.raises(RecoveryInterruptedError):
        await harness.recover()
    outcome = await harness.resume(FakeLease(term=8))
    assert not outcome.has_successor
    assert any("now refuses connections" in line for line in harness.journal.messages)
    assert harness.writable() == []
