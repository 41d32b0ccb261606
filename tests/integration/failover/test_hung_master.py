"""A hung master (SIGSTOP): IO threads that hang while connecting, and a master that resumes mid-failover.

A promotion only needs the STOP to have been issued. It must have returned before that replica is re-pointed.
Detecting a hung master is tested in ``tests/integration/silent_master/test_witness.py``.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator

import pytest

from services.model.instance import CheckOutcome
from services.model.records.recoveries import JournalPhase
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_KILLING = "SELECT 1 FROM information_schema.processlist WHERE STATE LIKE 'Killing %'"


@pytest.fixture(
    scope="module",
    params=[60, pytest.param(2, marks=pytest.mark.long)],
    ids=lambda seconds: f"replica_net_timeout={seconds}",
)
def shared(mysqld: Mysqld, request: pytest.FixtureRequest) -> Iterator[ReusableTopology]:
    spec = TopologySpec(semi_sync="lossless", replica_net_timeout=request.param)
    shared = ReusableTopology(mysqld, spec)
    yield shared
    shared.stop()


@pytest.fixture
async def harness(shared: ReusableTopology) -> RecoveryHarness:
    """Return a master and three replicas with lossless semi-sync, and one row on all of them."""
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    harness.write(1)
    wait_until(lambda: all(harness.rows(server) == {1} for server in harness.replicas))
    await harness.poll_all()
    return harness


def hang_master(harness: RecoveryHarness) -> None:
    """Pause the master with SIGSTOP, and record it as silent."""
    harness.master.pause()
    harness.register(harness.master, last_check_outcome=CheckOutcome.SILENT)


def hang_in_connect(*servers: MySQLServer) -> None:
    """Restart the IO threads of these servers while the master hangs, so that they hang while connecting."""
    for server in servers:
        server.execute("STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
        wait_until(lambda server=server: _io_thread_state(server) == "Connecting")


def _io_thread_state(server: MySQLServer) -> str:
    return str(server.query("SHOW REPLICA STATUS")[0]["Replica_IO_Running"])


class Client:
    """A client that inserts one row in a thread and records the result."""

    def __init__(self, harness: RecoveryHarness, row: int) -> None:
        self.result = ""
        self._thread = threading.Thread(target=self._write, args=(harness, row), daemon=True)
        self._thread.start()

    def _write(self, harness: RecoveryHarness, row: int) -> None:
        account = harness.topology.accounts.application
        try:
            with connect(harness.master, account, timeout_seconds=30) as session, session.cursor() as cursor:
                cursor.execute(f"INSERT INTO app.t VALUES ({row})")
        except Exception as error:
            self.result = repr(error)
        else:
            self.result = "acknowledged"

    @property
    def is_waiting(self) -> bool:
        return self._thread.is_alive()

    def wait_for_result(self) -> str:
        self._thread.join(10)
        assert not self.is_waiting
        return self.result


def waiting_for_acknowledgement(server: MySQLServer) -> int:
    rows = server.query(
        "SELECT COUNT(*) AS n FROM information_schema.processlist WHERE STATE LIKE '%semi-sync ACK%'"
    )
    return int(rows[0]["n"])


async def test_a_hung_master_is_replaced_while_all_io_threads_still_appear_connected(
    harness: RecoveryHarness,
) -> None:
    hang_master(harness)
    outcome = await harness.recover()
    harness.master.kill()
    harness.assert_sound(outcome, rows=(1,))


async def test_io_threads_that_hang_while_connecting_are_stopped_and_repointed(
    harness: RecoveryHarness,
) -> None:
    """No replica can acknowledge after its STOP is issued, and no replica is lost."""
    hang_master(harness)
    hang_in_connect(*harness.replicas)
    outcome = await harness.recover()
    harness.master.kill()
    harness.assert_sound(outcome, rows=(1,))
    promotion = harness.journal.order(StepKind.MAKE_WRITABLE, JournalPhase.INTENT)
    assert all(
        harness.journal.order(StepKind.STOP_RECEIVER, phase) < promotion
        for phase in (JournalPhase.INTENT, JournalPhase.DONE)
    )


async def test_an_aborted_recovery_restarts_all_io_threads(harness: RecoveryHarness) -> None:
    """This includes IO threads whose STOP has not returned yet."""
    hang_master(harness)
    hang_in_connect(*harness.replicas[:2])
    before = harness.state(*harness.replicas)

    async def resume_with_extra_transaction() -> None:
        harness.master.resume()
        await asyncio.to_thread(
            harness.master.execute,
            "SET GLOBAL rpl_semi_sync_source_enabled = 0",
            "INSERT INTO app.t VALUES (2)",
            "SET GLOBAL rpl_semi_sync_source_enabled = 1",
        )

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, resume_with_extra_transaction)
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert "it is reachable again and has 1 extra transaction" in outcome.errors[0]
    assert harness.state(*harness.replicas) == before
    assert harness.writable() == [harness.master]
    for server in harness.replicas:
        wait_until(lambda server=server: harness.rows(server) == {1, 2})


async def test_a_stopping_io_thread_acknowledges_nothing_when_its_master_resumes(
    harness: RecoveryHarness,
) -> None:
    """This is what makes it safe to promote before the STOP has returned."""
    first, *others = harness.replicas
    for server in harness.replicas:
        server.execute("STOP REPLICA IO_THREAD")
    client = Client(harness, 2)
    wait_until(lambda: waiting_for_acknowledgement(harness.master) == 1)
    hang_master(harness)
    first.execute("START REPLICA IO_THREAD")
    wait_until(lambda: _io_thread_state(first) == "Connecting")
    had = first.query("SHOW REPLICA STATUS")[0]["Retrieved_Gtid_Set"]
    stop = threading.Thread(target=first.execute, args=("STOP REPLICA IO_THREAD",), daemon=True)
    stop.start()
    wait_until(lambda: first.query(_KILLING))
    harness.master.resume()
    stop.join(10)
    assert not stop.is_alive()
    channel = first.query("SHOW REPLICA STATUS")[0]
    assert (channel["Replica_IO_Running"], channel["Retrieved_Gtid_Set"]) == ("No", had)
    wait_until(lambda: harness.master.status("Rpl_semi_sync_source_clients") == "0")
    assert client.is_waiting, "no replica acknowledged it"
    others[0].execute("START REPLICA IO_THREAD")
    assert client.wait_for_result() == "acknowledged"


# The master resumes during the failover


async def test_a_master_that_resumes_before_the_promotion_is_fenced_first(harness: RecoveryHarness) -> None:
    hang_master(harness)

    async def wake_up() -> None:
        harness.master.resume()

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, wake_up)
    outcome = await harness.recover()
    promoted = harness.assert_sound(outcome, rows=(1,))
    assert any(
        "it is now read-only and has no extra transactions" in line for line in harness.journal.messages
    )
    assert harness.writable() == [promoted]


async def test_a_pending_commit_on_a_resumed_master_is_killed_and_the_recovery_is_undone(
    harness: RecoveryHarness,
) -> None:
    """The write reached no replica, so the client must not get an OK, and the master must keep the write."""
    for server in harness.replicas:
        server.execute("STOP REPLICA IO_THREAD")
    client = Client(harness, 2)
    wait_until(lambda: waiting_for_acknowledgement(harness.master) == 1)
    hang_master(harness)
    for server in harness.replicas:
        server.execute("START REPLICA IO_THREAD")

    async def wake_up() -> None:
        harness.master.resume()

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, wake_up)
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert "Lost connection" in client.wait_for_result()
    assert harness.writable() == [harness.master]
    assert harness.master.variable("rpl_semi_sync_source_enabled") == "1"
    for server in harness.replicas:
        wait_until(lambda server=server: replicates_from(server, harness.master))
        wait_until(lambda server=server: harness.rows(server) == {1, 2})


async def test_a_master_that_resumes_after_the_promotion_acknowledges_no_writes(
    harness: RecoveryHarness,
) -> None:
    """Its replicas' IO threads are stopped, so new writes wait until the master is fenced."""
    hang_master(harness)
    clients: list[Client] = []

    async def wake_up() -> None:
        harness.master.resume()
        clients.append(Client(harness, 99))
        await asyncio.to_thread(wait_until, lambda: waiting_for_acknowledgement(harness.master) == 1)

    harness.journal.at(StepKind.DEPOSE, JournalPhase.INTENT, wake_up)
    outcome = await harness.recover()
    assert outcome.has_successor
    promoted = harness.server(outcome.successor)
    assert clients[0].is_waiting
    for server in harness.replicas:
        if server is not promoted:
            wait_until(lambda server=server: replicates_from(server, promoted))
    assert 99 not in harness.rows(promoted)
    harness.master.kill()
    assert clients[0].wait_for_result() != "acknowledged"


async def test_the_next_term_rolls_back_io_thread_stops_that_a_dead_leader_left_pending(
    harness: RecoveryHarness,
) -> None:
    """The later term kills the earlier term's connections and waits for their statements to finish."""
    hang_master(harness)
    hang_in_connect(*harness.replicas)
    before = harness.state(*harness.replicas)

    class DiedError(Exception):
        pass

    async def die() -> None:
        raise DiedError

    harness.journal.at(StepKind.STOP_RECEIVER, JournalPhase.DONE, die)
    with pytest.raises(DiedError):
        await harness.recover()
    outcome = await harness.resume(FakeLease(term=8))
    assert not outcome.has_successor
    assert harness.state(*harness.replicas) == before
    assert outcome.errors == ("it was interrupted before a server was promoted",)
