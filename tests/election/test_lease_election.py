"""The lease election on a real store, with a clock that the test sets."""

from __future__ import annotations

import asyncio
import sqlite3
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any

import pytest
from sqlalchemy import delete

from services.host.clock import boottime
from services.leadership.election.election import Leadership, LeaseHolder
from services.leadership.election.lease_election import ASIDE_SECONDS, LeaseElection
from services.store.backend import Backend, SQLiteBackend
from services.store.errors import StaleTermError, StoreConflictError, StoreUnavailableError
from services.store.mysql import GUARD_TABLE
from services.store.mysql_session import Session
from services.store.schema import LEASE
from services.store.store import Store
from tests.store.samples import recovery
from tests.support.clock import FakeClock
from tests.support.waiting import wait_until_async


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
async def store(backend: Backend) -> AsyncIterator[Store]:
    opened = await Store.open(backend)
    yield opened
    await opened.close()


def make_election(store: Store, clock: FakeClock, node: str = "a", *, lock: bool = False) -> LeaseElection:
    return LeaseElection(store.database, node, holds_node_lock=lock, clock=clock)


async def test_leadership_expires_at_the_deadline_without_a_step(store: Store, clock: FakeClock) -> None:
    a = make_election(store, clock)
    assert (a.leadership(), a.current_holder()) == (None, None)
    await a.step()
    assert a.leadership() == Leadership(term=1, deadline=103.0)
    assert a.current_holder() == LeaseHolder("a", 1)
    clock.now = 102.9
    assert a.leadership() is not None
    clock.now = 103.0
    assert a.leadership() is None


async def test_the_leader_renews_its_lease_in_the_same_term(store: Store, clock: FakeClock) -> None:
    a, b = make_election(store, clock, "a"), make_election(store, clock, "b")
    for _ in range(10):
        await a.step()
        await b.step()
        clock.now += 1.0
    assert a.leadership() == Leadership(term=1, deadline=112.0)
    assert b.leadership() is None
    assert b.current_holder() == LeaseHolder("a", 1)


async def test_only_a_late_renewal_reads_the_lease_first(
    store: Store, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    apart = store.database.apart

    async def refusing_reads(work, *, limit_seconds, writes):
        if not writes:
            raise StoreUnavailableError("read")
        return await apart(work, limit_seconds=limit_seconds, writes=writes)

    a = make_election(store, clock)
    await a.step()
    monkeypatch.setattr(store.database, "apart", refusing_reads)
    clock.now = 102.0
    await a.step()
    assert (a.leadership(), a.last_error) == (Leadership(term=1, deadline=105.0), "")
    clock.now = 105.0
    await a.step()
    assert (a.leadership(), a.last_error) == (None, "read")


async def test_a_former_leader_accepts_the_node_that_took_over(store: Store, clock: FakeClock) -> None:
    a, b = make_election(store, clock, "a"), make_election(store, clock, "b")
    await a.step()
    await b.step()
    clock.now += 3.4
    await b.step()
    assert b.leadership() == Leadership(term=2, deadline=106.4)
    await a.step()
    assert a.leadership() is None
    assert a.current_holder() == LeaseHolder("b", 2)
    clock.now += 1.0
    await b.step()
    assert b.leadership() == Leadership(term=2, deadline=107.4), "a has not disturbed it"


async def test_a_restarted_node_takes_its_old_lease_at_once_only_with_the_node_lock(
    store: Store, clock: FakeClock
) -> None:
    await make_election(store, clock).step()
    without = make_election(store, clock, lock=False)
    await without.step()
    assert without.leadership() is None
    under_lock = make_election(store, clock, lock=True)
    await under_lock.step()
    # Statements that the killed process sent to a hung server may still run until its deadline.
    assert under_lock.leadership() == Leadership(term=2, deadline=103.0, earlier_until=103.0)
    clock.now += 1.0
    await under_lock.step()
    assert under_lock.leadership() == Leadership(term=2, deadline=104.0, earlier_until=103.0)


async def test_a_release_ends_leadership_and_lets_another_node_start_the_next_term(
    store: Store, clock: FakeClock
) -> None:
    a, b = make_election(store, clock, "a"), make_election(store, clock, "b")
    await a.step()
    await a.release()
    assert a.leadership() is None
    await b.step()
    assert b.leadership() == Leadership(term=2, deadline=103.0)
    await a.release()
    await b.step()
    assert b.leadership() is not None, "a former leader cannot release the new lease"


async def test_terms_keep_increasing_if_the_lease_row_is_deleted(store: Store, clock: FakeClock) -> None:
    a, b = make_election(store, clock, "a"), make_election(store, clock, "b")
    await a.step()
    await b.step()
    clock.now += 3.4
    await b.step()
    await store.database.write(lambda connection: connection.execute(delete(LEASE)))
    clock.now += 3.4
    await b.step()
    held = b.leadership()
    assert held is not None
    assert held.term == 3


@contextmanager
def locked_by_another_connection(backend: Backend) -> Iterator[Callable[[], None]]:
    """Hold a write lock on the store until the yielded function is called."""
    if isinstance(backend, SQLiteBackend):
        with closing(sqlite3.connect(backend.path, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            yield lambda: other.execute("ROLLBACK") and None
        return
    session = Session(backend, idle_seconds=60, database=backend.database)
    session.connect()
    with closing(session.driver):
        session.driver.query(f"UPDATE {GUARD_TABLE} SET writes = writes + 1")
        session.driver.query("SELECT 1 FROM lease FOR UPDATE")  # a renewal does not wait for the guard
        yield session.driver.rollback


async def test_an_unresponsive_store_is_reported_and_lets_the_lease_expire(
    backend: Backend, store: Store, clock: FakeClock
) -> None:
    a = LeaseElection(store.database, "a", length=1.0, renew=0.1, clock=clock)

    async def leads_after_a_step() -> bool:
        await a.step()  # it has only the length of the lease, which a busy machine can exceed
        return a.leadership() is not None

    await wait_until_async(leads_after_a_step)
    with locked_by_another_connection(backend) as unlock:
        clock.now += 0.1
        await a.step()
        assert "did not respond" in a.last_error
        held = a.leadership()
        assert held is not None
        assert held.deadline == pytest.approx(101.0), "a renewal of unknown outcome did not happen"
        clock.now = 101.1
        assert a.leadership() is None
        unlock()
    await wait_until_async(leads_after_a_step)
    assert a.last_error == ""


async def test_only_repeated_write_conflicts_are_reported(
    store: Store, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a multi-primary backend, one conflict is normal, but constant conflicts make the store unusable."""
    a = LeaseElection(store.database, "a", length=3.0, renew=1.0, clock=clock)

    async def contended(*_: object, **__: object) -> None:
        raise StoreConflictError("another process wrote first")

    with monkeypatch.context() as patch:
        patch.setattr(store.database, "write", contended)
        await a.step()
        assert a.last_error == ""
        for _ in range(10):
            await a.step()
        assert a.last_error == "another process wrote first"
        assert a.leadership() is None
    await a.step()
    assert a.last_error == ""
    assert a.leadership() is not None


async def test_run_takes_over_as_soon_as_another_nodes_lease_expires(store: Store) -> None:
    a = LeaseElection(store.database, "a", length=0.3, renew=0.1)
    b = LeaseElection(store.database, "b", length=900.0, renew=600.0)
    await a.step()
    await b.step()
    running = asyncio.create_task(b.run())
    await wait_until_async(b.leadership, 10, "it slept for its own time to renew")
    running.cancel()


async def test_a_follower_checks_the_lease_more_often_than_the_renewal_interval(store: Store) -> None:
    a, b = (LeaseElection(store.database, node, length=30.0, renew=2.0) for node in "ab")
    await a.step()
    await b.step()
    began = boottime()
    await b.wait()
    assert boottime() - began > 0.4
    assert b._wait < 1.5


async def test_the_store_refuses_writes_from_an_older_term(store: Store, clock: FakeClock) -> None:
    await make_election(store, clock).step()
    await make_election(store, clock, lock=True).step()
    with pytest.raises(StaleTermError, match="term 1 is over: a leader was elected in term 2"):
        await store.recoveries.begin(recovery(term=1))


@pytest.mark.parametrize(("node", "length", "renew"), [("", 3.0, 1.0), ("a", 1.0, 1.0), ("a", 1.0, 0.0)])
def test_an_empty_node_id_or_an_invalid_renewal_interval_is_refused(
    store: Store, node: str, length: float, renew: float
) -> None:
    with pytest.raises(ValueError, match=r"must not be empty|cannot be renewed"):
        LeaseElection(store.database, node, length=length, renew=renew)


def test_the_lease_clock_is_clock_boottime() -> None:
    assert boottime() <= time.clock_gettime(time.CLOCK_BOOTTIME) <= boottime()


# A newer term is found on a monitored server


async def test_a_newer_term_on_a_server_ends_leadership_at_once(store: Store, clock: FakeClock) -> None:
    """This store still has our lease, so the other leader uses a different store. We must stand aside."""
    a, b = make_election(store, clock), make_election(store, clock, "b")
    await a.step()
    a.superseded(1, "db:3306")
    assert a.leadership() is None
    for _ in range(3):
        await a.step()
        await b.step()
        assert a.leadership() is None
        assert "a newer term than 1 acts on db:3306, but is missing from this node's store" in a.last_error
        clock.now += 1.0
    clock.now = 100.0 + ASIDE_SECONDS + 0.1
    await b.step()  # b only sees that the lease is no longer renewed
    assert b.leadership() == Leadership(term=2, deadline=clock.now + 3.0)
    await a.step()
    assert (a.leadership(), a.last_error) == (None, "")
    await b.release()
    await a.step()
    assert a.leadership() is not None, "it stands for election again"


async def test_a_leader_replaced_through_the_same_store_need_not_stand_aside(
    store: Store, clock: FakeClock
) -> None:
    """After a pause, the node finds its successor's term on a server before it reads the lease."""
    a, b = make_election(store, clock), make_election(store, clock, "b")
    await a.step()
    await b.step()
    clock.now += 3.4
    await b.step()
    a.superseded(1, "db:3306")
    await a.step()
    assert (a.leadership(), a.last_error) == (None, "")
    await b.release()
    await a.step()
    assert a.leadership() is not None


async def test_a_report_that_an_earlier_term_was_superseded_is_ignored(
    store: Store, clock: FakeClock
) -> None:
    a = make_election(store, clock)
    await a.step()
    await a.release()
    await a.step()
    a.superseded(1, "db:3306")
    assert a.leadership() == Leadership(term=2, deadline=103.0)
    await a.step()
    assert a.leadership() is not None


async def test_a_renewal_in_progress_does_not_restore_a_superseded_leadership(
    store: Store, clock: FakeClock
) -> None:
    a = make_election(store, clock)
    await a.step()
    renewing = asyncio.create_task(a.step())
    await asyncio.sleep(0)
    a.superseded(1, "db:3306")
    await renewing
    await a.step()
    assert a.leadership() is None
    assert "db:3306" in a.last_error


@pytest.mark.parametrize("given_up", ["released", "superseded"])
async def test_a_late_reply_to_a_renewal_does_not_restore_leadership_that_was_given_up(
    store: Store, clock: FakeClock, monkeypatch: pytest.MonkeyPatch, given_up: str
) -> None:
    a, b = make_election(store, clock, "a"), make_election(store, clock, "b")
    await a.step()
    write = store.database.apart
    written, answered = asyncio.Event(), asyncio.Event()

    async def answered_late(*arguments: Any, **named: Any) -> Any:
        done = await write(*arguments, **named)
        written.set()
        await answered.wait()
        return done

    with monkeypatch.context() as patch:
        patch.setattr(store.database, "apart", answered_late)
        renewing = asyncio.create_task(a.step())
        await asyncio.wait_for(written.wait(), 10)
    if given_up == "released":
        await a.release()
        await b.step()
        assert b.leadership() == Leadership(term=2, deadline=103.0)
    else:
        a.superseded(1, "db:3306")
    answered.set()
    await renewing
    assert a.leadership() is None, "not even until its next step"


async def test_a_late_renewal_lengthens_the_lease_for_a_while_and_other_nodes_wait_for_it(store, clock):
    a, b = make_election(store, clock, "a"), make_election(store, clock, "b")
    await a.step()
    clock.now = 103.5
    await a.step()
    await b.step()
    assert a.leadership() == Leadership(term=1, deadline=111.5)
    clock.now = 111.4
    await b.step()
    assert (a.leadership().term, b.leadership()) == (1, None)

    deadlines = []
    for _ in range(45):
        await a.step()
        deadlines.append(a.leadership().deadline)
        clock.now += 1
    assert deadlines == sorted(deadlines), "the others would not wait for a deadline that has been given up"
    assert deadlines[0] == pytest.approx(111.4 + 9) and deadlines[-1] == pytest.approx(clock.now + 2)
