"""Commits that wait for a replica are seen, and fenced unconfirmed, whatever their number and their texts."""

import asyncio
import itertools
import threading
import time
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace

import pymysql
import pytest

from services.changes.steps.blocking_sessions import blocking_sessions
from services.changes.steps.client_sessions import kill_waiting_writers, list_clients
from services.changes.steps.fencing import fence
from services.model.records.recoveries import JournalPhase
from services.mysql.clients.open_transactions import read_open_transactions
from services.mysql.errors import StatementError
from services.mysql.polling.commit_look import CommitSampler
from services.mysql.polling.poll import PolledServer
from services.mysql.session import FencedSession
from services.planning.operations.takeover import END_TRANSACTIONS
from services.planning.step_kinds import StepKind
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.takeovers import take_over
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until, wait_until_async

EMOJI = "'\N{GRINNING FACE}'".encode()
TEXTS = (
    EMOJI,
    b"_binary'\xff\xfe'",
    f"'{'é' * 100}'".encode(),
    f"' {'é' * 100}'".encode(),  # the process list cuts this one or the previous one inside a character
)
POOL = 30
TABLE = "CREATE TABLE app.notes (id INT PRIMARY KEY, text BLOB)"


@contextmanager
def running(topology, *statements):
    """Run the statements in one session, of which the last must block. Yield its ID and its outcomes."""
    master, outcomes = topology.master, []
    link = connect(master, topology.accounts.application, timeout_seconds=120)
    session = link.thread_id()

    def run():
        try:
            link.query(statements[-1])
            outcomes.append("acknowledged")
        except pymysql.Error:
            outcomes.append("failed")

    for statement in statements[:-1]:
        link.query(statement)
    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield session, outcomes
    finally:
        with suppress(pymysql.Error):
            master.execute(f"KILL {session}")
        thread.join(30)
        link.close()


@pytest.mark.parametrize("performance_schema", ["OFF", pytest.param("ON", marks=pytest.mark.long)])
async def test_stuck_commits_are_seen_and_fenced(make_each_topology, performance_schema):
    options = {"performance-schema": performance_schema}
    topology = make_each_topology(replicas=1, semi_sync="lossless", options=options)
    master, login = topology.master, login_of(topology)
    master.execute(TABLE)
    topology.replicas[0].execute("STOP REPLICA IO_THREAD")
    with ExitStack() as stack:
        writes = (b"INSERT INTO app.notes VALUES (%d, %s)" % item for item in enumerate(TEXTS))
        clients = dict(stack.enter_context(running(topology, write)) for write in writes)
        server, sampler = await PolledServer.connect(master.key, login, timeout=10), CommitSampler()
        stack.callback(server.connection.abort)

        async def are_stuck():
            await sampler.take_sample(server.connection, server.dialect, timeout=10)
            return sampler.is_stuck_for(1)

        await wait_until_async(are_stuck)
        if not server.dialect.mariadb:  # whose polls wait behind the commits
            await server.poll(timeout=10)
            assert not server.complaint
        session = await FencedSession.open(master.key, login, FakeLease(), timeout=10)
        stack.callback(session.abort)
        assert {blocker.id for blocker in await blocking_sessions(session, longer_than=0)} == set(clients)
        await fence(session, step="1", timeout=10)
    assert master.variable("read_only") == "1"
    assert list(clients.values()) == [["failed"]] * len(TEXTS)


@pytest.mark.parametrize("in_transaction", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_no_commit_of_a_reconnecting_pool_is_confirmed(make_each_topology, in_transaction):
    topology = make_each_topology(replicas=1, semi_sync="lossless")
    master, stop, ids, acknowledged = topology.master, threading.Event(), itertools.count(), []
    master.execute(TABLE)
    topology.replicas[0].execute("STOP REPLICA IO_THREAD")

    def write():
        while not stop.wait(0.01):
            with (
                suppress(pymysql.Error, OSError),
                connect(master, topology.accounts.application, timeout_seconds=60) as link,
            ):
                if in_transaction:
                    link.query("BEGIN")
                link.query(f"INSERT INTO app.notes VALUES ({(row := next(ids))}, '')")
                if in_transaction:
                    link.query("COMMIT")
                acknowledged.append(row)

    threads = [threading.Thread(target=write, daemon=True) for _ in range(POOL)]
    for thread in threads:
        thread.start()
    try:
        await asyncio.to_thread(wait_until, lambda: committing(master) == POOL)
        session = await FencedSession.open(master.key, login_of(topology), FakeLease(), timeout=10)
        try:
            await fence(session, step="1", timeout=10)
        finally:
            await session.close()
        assert master.variable("read_only") == "1"
    finally:
        stop.set()
        master.kill()
        for thread in threads:
            thread.join(10)
    assert not acknowledged


def committing(server, seconds=0):
    rows = (row for row in server.query("SHOW PROCESSLIST") if int(row["Time"] or 0) >= seconds)
    return sum("commit" in str(row["State"]).lower() or "semi-sync" in str(row["State"]) for row in rows)


@asynccontextmanager
async def stuck(topology, writes, key=None):
    """Start the writes, which wait for a replica. Yield a fenced session, and the outcomes of each write."""
    topology.replicas[0].execute("STOP REPLICA IO_THREAD")
    with ExitStack() as stack:
        outcomes = [stack.enter_context(running(topology, *write))[1] for write in writes]
        await asyncio.to_thread(wait_until, lambda: committing(topology.master) == len(writes))
        session = await FencedSession.open(
            key or topology.master.key, login_of(topology), FakeLease(), timeout=10
        )
        stack.callback(session.abort)
        yield session, outcomes


def inserts(count, text=b"''"):
    return [(b"INSERT INTO app.notes VALUES (%d, %s)" % (row, text),) for row in range(count)]


@pytest.mark.long
async def test_a_slow_second_login_leaves_the_kills_to_the_next_attempt(make_mariadb_topology):
    topology = make_mariadb_topology(replicas=1, semi_sync="lossless")
    topology.master.execute(TABLE)
    async with (
        Proxy(topology.master.key) as proxy,
        stuck(topology, inserts(5), proxy.key) as (session, outcomes),
    ):
        proxy.delay_next(0.65)
        began = time.monotonic()
        await fence(session, step="1", timeout=10)
        assert time.monotonic() - began > 1, "the first SET had too little time left"
    assert outcomes == [["failed"]] * 5


@pytest.mark.long
async def test_a_master_is_fenced_although_its_status_report_is_truncated(make_topology):
    topology = make_topology(replicas=1, semi_sync="lossless", options={"max-connections": "500"})
    topology.master.execute(TABLE)
    async with stuck(topology, inserts(400, EMOJI + b" '" + b"a" * 3500 + b"'")) as (session, outcomes):
        with pytest.raises(StatementError, match="too long"):
            await read_open_transactions(session.read_all, needs_all=True)
        await fence(session, step="1", timeout=10)
    assert outcomes == [["failed"]] * 400


@pytest.mark.long
@pytest.mark.parametrize("argument", ["", END_TRANSACTIONS])
async def test_a_takeover_on_mariadb_neither_kills_waiting_commits_nor_advises_it(
    make_mariadb_topology, argument
):
    topology = make_mariadb_topology(replicas=1, semi_sync="lossless")
    topology.master.execute(TABLE)
    harness, outcomes = RecoveryHarness(topology), []
    harness.timing = replace(harness.timing, obstacles=0.5, prepare=2)
    with ExitStack() as stack:

        async def block():
            topology.replicas[0].execute("STOP REPLICA IO_THREAD")
            outcomes.extend(stack.enter_context(running(topology, *write))[1] for write in inserts(5))
            await asyncio.to_thread(wait_until, lambda: committing(topology.master, seconds=1) == 5)

        harness.journal.at(StepKind.CHECK_TAKEOVER, JournalPhase.INTENT, block)
        error = (await take_over(harness, argument=argument)).error
        assert outcomes == [[]] * 5
        assert error.count(", and is committing") == 5
        assert "do not kill" in error
        assert END_TRANSACTIONS not in error
        topology.replicas[0].execute("START REPLICA IO_THREAD")
        await asyncio.to_thread(wait_until, lambda: all(outcomes))
    assert outcomes == [["acknowledged"]] * 5
    assert (await take_over(harness, argument=argument)).error == ""
    assert len(topology.replicas[0].query("SELECT id FROM app.notes")) == 5


@pytest.mark.parametrize("kill", [fence, pytest.param(kill_waiting_writers, marks=pytest.mark.long)])
async def test_commits_that_outlast_a_clients_timeout_are_not_confirmed(make_mariadb_topology, kill):
    topology = make_mariadb_topology(replicas=1, semi_sync="lossless")
    topology.master.execute(TABLE)
    async with stuck(topology, inserts(6)) as (session, outcomes):

        def find_queued():
            ids = [row["Id"] for row in topology.master.query("SHOW PROCESSLIST") if row["State"] == "Commit"]
            return len(ids) == 5 and ids

        queued = await asyncio.to_thread(wait_until, find_queued)
        topology.master.execute(*(f"KILL QUERY {one}" for one in queued))
        await kill(session, step="1")
        await asyncio.to_thread(wait_until, lambda: all(outcomes))
    assert outcomes == [["failed"]] * 6


@pytest.mark.long
async def test_a_connection_still_counts_as_idle_after_a_clients_timeout(make_mariadb_topology):
    """If it were killed before the statements that wait for its locks, they could commit."""
    topology = make_mariadb_topology(replicas=1)
    with connect(topology.master, topology.accounts.application) as holder:
        topology.master.execute(f"KILL QUERY {holder.thread_id()}")
        session = await FencedSession.open(topology.master.key, login_of(topology), FakeLease(), timeout=10)
        clients = await list_clients(session, to_kill=True)
        await session.close()
        assert [client.is_idle for client in clients if client.id == holder.thread_id()] == [True]


@pytest.mark.long
async def test_a_commit_that_looks_like_a_read_is_killed_too(make_mariadb_topology):
    topology = make_mariadb_topology(replicas=1, semi_sync="lossless")
    topology.master.execute(TABLE)
    first, (second,) = inserts(2)
    async with stuck(topology, [first, ("SET autocommit = 0", second, "SET autocommit = 1")]) as (
        session,
        outcomes,
    ):
        await kill_waiting_writers(session, step="1")
        topology.master.execute("SET GLOBAL rpl_semi_sync_master_enabled = 0")
        await asyncio.to_thread(wait_until, lambda: all(outcomes))
    assert outcomes == [["failed"]] * 2


@pytest.mark.long
async def test_the_status_report_shows_the_same_transactions_as_the_table(make_topology):
    topology = make_topology(replicas=1)
    master, account = topology.master, topology.accounts.application
    master.execute(TABLE, "INSERT INTO app.notes VALUES (1, ''), (2, ''), (3, ''), (4, '')")
    openings = (
        ("BEGIN", "UPDATE app.notes SET text = 'a' WHERE id = 1"),
        ("BEGIN", "SELECT * FROM app.notes WHERE id = 2 FOR UPDATE"),
        ("BEGIN", "SELECT * FROM app.notes"),
        ("XA START 'a'", "DELETE FROM app.notes WHERE id = 3", "XA END 'a'", "XA PREPARE 'a'"),
        ("SELECT * FROM app.notes",),
    )
    with ExitStack() as stack:
        for statements in openings:
            link = stack.enter_context(connect(master, account))
            for statement in statements:
                link.query(statement)
        session = await FencedSession.open_for_reading(
            master.key, login_of(topology), FakeLease(), timeout=10
        )
        stack.callback(session.abort)

        async def once_waiting(text):
            """Return the transactions, once a new one waits with this text, and that one's session."""
            waiter, _ = stack.enter_context(running(topology, b"DELETE FROM app.notes WHERE text = " + text))

            async def read():
                await asyncio.sleep(0.2)  # InnoDB refreshes the table only if it is left alone
                found, _ = await read_open_transactions(session.read_all)
                return any(one.session == waiter and one.waits_for_lock for one in found) and found

            return await wait_until_async(read), waiter

        await asyncio.sleep(2)
        in_table, _ = await once_waiting(b"'a'")
        in_report, added = await once_waiting(EMOJI)
        with pytest.raises(pymysql.Error, match="Cannot convert string"):
            master.query("SELECT 1 FROM information_schema.innodb_trx")
    for found in in_table, in_report:
        assert all(2 <= one.seconds < 60 for one in found if not one.waits_for_lock)
    assert len(in_table) == 5
    assert {replace(one, seconds=0) for one in in_report if one.session != added} == {
        replace(one, seconds=0) for one in in_table if one.has_locks
    }
