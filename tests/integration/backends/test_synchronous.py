"""The store and its election on three synchronous database servers: one writer behind HAProxy, or all write.

Each candidate in the election (a "seat") is a process with its own server. At most one of them leads,
whatever happens to the servers. The tests cover Galera, and single-primary and multi-primary Group
Replication.
"""

from __future__ import annotations

import asyncio
import dataclasses
import os
import signal
import time
from collections.abc import AsyncIterator, Iterator
from itertools import count
from pathlib import Path

import pytest
from sqlalchemy import Connection, insert, select, update

from services.config import Secret
from services.host.clock import boottime
from services.leadership.election.lease_election import LeaseElection
from services.leadership.election.lease_rules import TAKE_AFTER
from services.model.records.recoveries import Recovery
from services.sandbox.server import Rows
from services.store.backend import MySQLBackend
from services.store.errors import ClusterBusyError, StaleTermError, StoreUnavailableError
from services.store.lease import Lease, read, replace
from services.store.schema import SETTINGS
from services.store.store import Store
from tests.election.seat_process import Act
from tests.store.samples import entry, recovery
from tests.support.backends.clusters import SIZE
from tests.support.backends.election_processes import ElectionProcesses
from tests.support.backends.galera import Galera
from tests.support.backends.synchronous import SETUPS, SynchronousSetup, running_setup_or_skip, skip_or_fail
from tests.support.mysql.servers import StandaloneServer
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long

LENGTH, RENEW = 3.0, 1.0
SETTLED_SECONDS = 60  # until the servers have agreed on the membership, and a seat has the lease
_numbers = count(1)


@pytest.fixture(scope="module", params=SETUPS)
def started(request: pytest.FixtureRequest) -> Iterator[SynchronousSetup]:
    with running_setup_or_skip(request.param) as setup:
        yield setup


@pytest.fixture
def setup(started: SynchronousSetup) -> SynchronousSetup:
    """Return the setup with all members up and the lease free."""
    started.restore_servers()
    writer = started.cluster.servers[started.writer_of(0)]
    if _find_lease_table(writer):
        writer.execute("DELETE FROM orchestray.lease")
        for server in started.cluster.servers:
            wait_until(lambda server=server: not server.query("SELECT 1 FROM orchestray.lease"), 20)
    return started


def _find_lease_table(server: StandaloneServer) -> Rows:
    schema = "SELECT 1 FROM information_schema.tables WHERE table_schema = 'orchestray'"
    return server.query(f"{schema} AND table_name = 'lease'")


@pytest.fixture
async def stores(setup: SynchronousSetup) -> AsyncIterator[list[Store]]:
    """Yield one store for each server, or for each node behind the proxy."""
    opened = [await Store.open(setup.backend(number)) for number in range(SIZE)]
    yield opened
    for store in opened:
        await store.close()


@pytest.fixture
def seats(setup: SynchronousSetup, tmp_path: Path) -> Iterator[ElectionProcesses]:
    seats = ElectionProcesses(setup.backend(0), tmp_path, length=LENGTH, renew=RENEW)
    proxy = setup.proxy
    seats.describe = lambda: "\n".join((setup.cluster.error_logs(), proxy.log_text() if proxy else ""))
    yield seats
    seats.kill_all()


def start_seats(setup: SynchronousSetup, seats: ElectionProcesses) -> list[int]:
    """Start seat n on server n, for each server, and return the PIDs."""
    return [seats.start(str(number), backend=setup.backend(number)).pid for number in range(SIZE)]


def wait_for_leader(seats: ElectionProcesses) -> Act:
    asked_at = boottime()
    return seats.await_act(lambda act: act.at > asked_at, SETTLED_SECONDS)


def wait_for_next_term(seats: ElectionProcesses, act: Act) -> Act:
    """Wait for the first action in a later term than that of ``act``, and return it."""
    return seats.await_act(lambda other: other.term > act.term, SETTLED_SECONDS)


# the store


async def test_several_nodes_can_create_the_store_concurrently(setup: SynchronousSetup) -> None:
    """The tables are created on several servers at once."""
    name = f"at_once_{next(_numbers)}"
    opened = await asyncio.gather(
        *(Store.open(dataclasses.replace(setup.backend(number), database=name)) for number in range(SIZE))
    )
    for number, store in enumerate(opened):
        row = {"name": f"of {number}", "value": ""}
        await store.database.write(lambda c, row=row: c.execute(insert(SETTINGS).values(row)))  # type: ignore[misc]
    statement = select(SETTINGS.c.name).order_by(SETTINGS.c.name)
    for store in opened:

        async def has_all_rows(store: Store = store) -> bool:
            names = await store.database.read(lambda c: list(c.execute(statement).scalars()))
            return names == [f"of {number}" for number in range(SIZE)]

        await wait_until_async(has_all_rows, 10)
        await store.close()


async def test_concurrent_writes_on_different_servers_all_succeed(stores: list[Store]) -> None:
    """A transaction that conflicts with one on another server is rolled back and retried."""
    name, times = f"counter {next(_numbers)}", 15
    value = select(SETTINGS.c.value).where(SETTINGS.c.name == name)
    attempts = 0

    def count_up(connection: Connection) -> None:
        nonlocal attempts
        attempts += 1
        found = connection.execute(value).scalar()
        if found is None:
            connection.execute(insert(SETTINGS).values(name=name, value="1"))
        else:
            connection.execute(
                update(SETTINGS).where(SETTINGS.c.name == name).values(value=str(int(found) + 1))
            )

    async def write(store: Store) -> None:
        for _ in range(times):
            await store.database.write(count_up)

    await asyncio.gather(*(write(store) for store in stores))

    async def is_complete() -> bool:
        return await stores[0].database.read(lambda c: c.execute(value).scalar()) == str(SIZE * times)

    await wait_until_async(is_complete, 10, f"{attempts} attempts")


async def test_an_older_term_writes_nothing_on_any_server(stores: list[Store]) -> None:
    """This holds even on a server that has not yet applied the newer term."""
    old, new = stores[1], stores[2]
    held: Lease | None = None
    for term in range(1, 11):
        lease = Lease("a", term, term, 3000)
        assert await new.database.write(lambda c, e=held, n=lease: replace(c, e, n))  # type: ignore[misc]
        held = lease
        with pytest.raises(StaleTermError, match=rf"elected in term {term}\b"):
            await old.recoveries.begin(recovery(f"{next(_numbers)}:a", term=term - 1))


async def test_only_one_of_several_concurrent_recoveries_of_a_cluster_is_registered(
    stores: list[Store],
) -> None:
    for _ in range(5):
        about = entry(cluster_id=f"cluster {next(_numbers)}")
        answers = await asyncio.gather(
            *(store.recoveries.begin(recovery(f"{next(_numbers)}:a", about=about)) for store in stores),
            return_exceptions=True,
        )
        registered = [answer for answer in answers if isinstance(answer, Recovery)]
        refused = [answer for answer in answers if isinstance(answer, ClusterBusyError)]
        assert (len(registered), len(refused)) == (1, SIZE - 1), answers
        assert {error.running.uid for error in refused} == {registered[0].uid}


# the election


async def test_concurrent_election_attempts_give_one_leader_and_no_error(stores: list[Store]) -> None:
    for _ in range(5):
        seats = [LeaseElection(store.database, str(number)) for number, store in enumerate(stores)]
        terms: set[int] = set()
        for _ in range(3):  # the losers try again
            await asyncio.gather(*(seat.step() for seat in seats))
            terms |= {held.term for seat in seats if (held := seat.leadership()) is not None}
        assert [seat.last_error for seat in seats] == [""] * SIZE
        holders = [seat for seat in seats if seat.leadership() is not None]
        assert len(holders) == 1
        assert len(terms) == 1
        await holders[0].release()

        async def is_free() -> bool:
            found = [await store.database.read(read) for store in stores]
            return all(lease is not None and not lease.node_id for lease in found)

        await wait_until_async(is_free, 10)


def test_another_node_takes_over_when_the_leader_is_killed(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    pids = start_seats(setup, seats)
    for _ in range(2):
        holder = wait_for_leader(seats)
        os.kill(holder.pid, signal.SIGKILL)
        taken = wait_for_next_term(seats, holder)
        assert taken.node != holder.node
        assert taken.at > seats.last_deadline(holder.term), "not before the deadline of the killed one"
    assert len({act.pid for act in seats.assert_one_at_a_time()} & set(pids)) == SIZE


def test_another_node_takes_over_when_the_leader_is_killed_with_its_database(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    start_seats(setup, seats)
    holder = wait_for_leader(seats)
    lost = setup.cluster.servers[setup.writer_of(int(holder.node))]
    os.kill(holder.pid, signal.SIGKILL)
    lost.kill()
    taken = wait_for_next_term(seats, holder)
    assert taken.node != holder.node
    assert taken.at > seats.last_deadline(holder.term)
    setup.cluster.rejoin(lost)
    wait_for_leader(seats)
    seats.assert_one_at_a_time()


def test_no_node_leads_while_a_majority_of_the_databases_is_paused(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    """The remaining server accepts no writes, so the lease cannot be renewed."""
    start_seats(setup, seats)
    holder = wait_for_leader(seats)
    left = setup.writer_of(int(holder.node))
    with setup.cluster.paused(*(number for number in range(SIZE) if number != left)):
        paused_at = boottime()
        wait_until(lambda: boottime() > paused_at + TAKE_AFTER * LENGTH + 2 * RENEW, LENGTH * 4)
        late = [act for act in seats.acts() if act.at > paused_at + LENGTH]
        assert late == [], "a renewal that was sent before the pause lasts that long"
    resumed_at = boottime()
    seats.await_act(lambda act: act.at > resumed_at, SETTLED_SECONDS)
    seats.assert_one_at_a_time()


def test_leadership_resumes_without_overlap_when_the_leaders_database_hangs(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    """When the hung server resumes, the others have expelled it, and it may not know that yet.

    If all nodes write to that server, all are without a store for a while. Any of them may then get the
    lease, including the former leader in its old term.
    """
    start_seats(setup, seats)
    holder = wait_for_leader(seats)
    hung = setup.writer_of(int(holder.node))
    with setup.cluster.paused(hung):
        if setup.proxy is None:
            taken = wait_for_next_term(seats, holder)
            assert taken.node != holder.node
            assert taken.at > seats.last_deadline(holder.term)
        else:
            ended_at = boottime() + LENGTH
            seats.await_act(lambda act: act.at > ended_at, SETTLED_SECONDS)
    resumed_at = boottime()
    seats.await_act(lambda act: act.at > resumed_at + 2 * LENGTH, SETTLED_SECONDS)
    seats.assert_one_at_a_time()


def test_a_database_that_is_cut_off_makes_its_node_step_down(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    """The database is reachable, and reports that it is not part of a majority."""
    cluster = setup.cluster
    if not isinstance(cluster, Galera) or setup.proxy is not None:
        pytest.skip("Galera has a switch for it; behind a proxy no node has a database of its own")
    start_seats(setup, seats)
    holder = wait_for_leader(seats)
    number = int(holder.node)
    cluster.isolate(number, cut_off=True)
    try:
        taken = wait_for_next_term(seats, holder)
        assert taken.node != holder.node
        assert taken.at > seats.last_deadline(holder.term)

        async def read_lease() -> str:
            store = await Store.open(setup.backend(number), read_only=True)
            try:
                await store.database.read(read)
            finally:
                await store.close()
            return ""

        with pytest.raises(
            StoreUnavailableError, match=r"outside the primary component|not an online member"
        ):
            asyncio.run(read_lease())
        assert cluster.members_seen_by(cluster.servers[int(taken.node)]) == SIZE - 1
    finally:
        cluster.isolate(number, cut_off=False)
    cluster.wait_all_members()
    back_at = boottime()
    seats.await_act(lambda act: act.at > back_at + LENGTH, SETTLED_SECONDS)
    seats.assert_one_at_a_time()


DAY = 86_400
JUMPS = {"+2d": 2 * DAY, "-30d": -30 * DAY, "+0": 0}


def test_jumping_and_differing_server_clocks_do_not_affect_the_election(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    cluster = setup.cluster
    if not cluster.clocks_can_jump:
        if isinstance(cluster, Galera):
            skip_or_fail("no libfaketime (on Debian: apt-get install libfaketime)")
        pytest.skip("MySQL does not start under libfaketime; the next test is about it")
    start_seats(setup, seats)
    holder = wait_for_leader(seats)
    try:
        for number, offset in enumerate(JUMPS):
            cluster.set_clock(number, offset)
            wait_until(lambda n=number, o=offset: _has_clock_offset(cluster.servers[n], JUMPS[o]), 20)  # type: ignore[misc]
        _assert_still_leader(seats, holder)
        os.kill(holder.pid, signal.SIGKILL)
        taken = wait_for_next_term(seats, holder)
        assert taken.at > seats.last_deadline(holder.term)
        for number in range(SIZE):
            cluster.set_clock(number, "+0")
            wait_until(lambda n=number: _has_clock_offset(cluster.servers[n], 0), 20)  # type: ignore[misc]
        _assert_still_leader(seats, taken)
        seats.assert_one_at_a_time()
    finally:
        for number in range(SIZE):
            cluster.set_clock(number, "+0")


def _has_clock_offset(server: StandaloneServer, seconds: float) -> bool:
    (row,) = server.query("SELECT UNIX_TIMESTAMP() AS now")
    return abs(float(row["now"]) - time.time() - seconds) < 600


def _assert_still_leader(seats: ElectionProcesses, holder: Act) -> None:
    """Assert that the same process leads in the same term two lease periods later."""
    since = boottime()
    later = seats.await_act(lambda act: act.at > since + 2 * LENGTH, SETTLED_SECONDS)
    assert (later.term, later.pid) == (holder.term, holder.pid), "the leader must not change"


def test_session_timestamps_and_time_zones_do_not_affect_the_election(
    setup: SynchronousSetup, seats: ElectionProcesses
) -> None:
    """NOW() is frozen in every session of the nodes, at a different time and in a different zone on each
    server.
    """
    cluster, user, password = setup.cluster, "timeless", "in-no-time"
    writer = cluster.servers[setup.writer_of(0)]
    writer.execute(
        f"CREATE USER IF NOT EXISTS '{user}'@'%' IDENTIFIED BY '{password}'",
        "CREATE DATABASE IF NOT EXISTS orchestray CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        f"GRANT ALL PRIVILEGES ON orchestray.* TO '{user}'@'%'",
    )
    try:
        for server, zone, days in zip(
            cluster.servers, ("+09:00", "-05:00", "+00:00"), (2, -30, 0), strict=True
        ):
            moment = int(time.time()) + days * DAY
            server.execute(
                f"SET GLOBAL time_zone = '{zone}'", f"SET GLOBAL init_connect = 'SET timestamp = {moment}'"
            )
            wait_until(lambda server=server: _has_user(server, user), 20)
        for number in range(SIZE):
            backend = dataclasses.replace(setup.backend(number), user=user, password=Secret(password))
            seats.start(str(number), backend=backend)
        holder = wait_for_leader(seats)
        asked = dataclasses.replace(cluster.backend(0), user=user, password=Secret(password))
        assert asyncio.run(_session_time(asked)) > time.time() + DAY, (
            "init_connect must shift the session's clock"
        )
        _assert_still_leader(seats, holder)
        os.kill(holder.pid, signal.SIGKILL)
        taken = wait_for_next_term(seats, holder)
        assert taken.at > seats.last_deadline(holder.term)
        seats.assert_one_at_a_time()
    finally:
        for server in cluster.servers:
            server.execute("SET GLOBAL init_connect = ''", "SET GLOBAL time_zone = '+00:00'")


def _has_user(server: StandaloneServer, user: str) -> bool:
    return bool(server.query("SELECT 1 FROM mysql.user WHERE user = %s", (user,)))


async def _session_time(backend: MySQLBackend) -> float:
    store = await Store.open(backend, read_only=True)
    try:
        return await store.database.read(
            lambda c: float(c.exec_driver_sql("SELECT UNIX_TIMESTAMP()").scalar_one())
        )
    finally:
        await store.close()
