"""A deposed MariaDB master confirms no write of an account that read_only does not bind."""

import asyncio

import pymysql
import pytest

from services.changes.commit_locks import CommitLocks
from services.changes.deposed_locks import DeposedLocks
from tests.support.changes.dba_actions import rows_of
from tests.support.changes.fakes import FakeLease
from tests.support.changes.healing import Writers, self_healing_cluster
from tests.support.changes.recovery_harness import login_of
from tests.support.mysql.servers import connect

long = pytest.mark.long
BLOCKED = "a lock blocks the writes of app"


@pytest.fixture
def cluster(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        cluster.topology.master.execute(f"GRANT ALL ON *.* TO {cluster.topology.accounts.application.user}")
        cluster.synchronise()
        yield cluster


@pytest.fixture
def write_to(cluster):
    """Start clients that know only one server, and reconnect to it at once."""
    started = []

    def start(server):
        started.append(Writers([server], cluster.topology.accounts.application, 3, pause=0.01, timeout=60))
        return started[-1]

    yield start
    for writers in started:
        writers.stop()


def depose(cluster, **settings):
    """Return the old master, once it is back and fenced, and its successor."""
    old = cluster.start_node(**settings).wait_settled()
    old.kill()
    new = cluster.master()
    old.start()
    cluster.node.wait_for_log("is deposed and reachable again")
    return old, new


def is_locked(server):
    """Try a write that changes nothing. The node kills it, or it times out."""
    try:
        server.execute("SET sql_log_bin = 0, lock_wait_timeout = 1", "DELETE FROM app.written WHERE id = 0")
    except pymysql.OperationalError:
        return True
    return False


def await_blocked_writes(cluster, server):
    attempts = int(server.status("Com_insert"))
    cluster.until(lambda: int(server.status("Com_insert")) > attempts + 20)


def test_it_stays_locked_and_deposed_until_its_clients_have_left(cluster, write_to):
    old, new = depose(cluster, RejoinPolicy="none")
    writers = write_to(old)
    cluster.node.wait_for_log(BLOCKED)
    cluster.reload(RejoinPolicy="auto")
    cluster.until(lambda: "keep trying to write" in cluster.diagnostics())
    await_blocked_writes(cluster, old)
    assert not cluster.source_of(old)

    writers.stop()
    new.execute("INSERT INTO app.written VALUES (-1, 0)")
    cluster.until(lambda: rows_of(old) == {-1}, 60)
    assert not writers.acknowledged


@long
def test_a_new_leader_takes_the_lock_again(cluster, write_to):
    old, _ = depose(cluster, RejoinPolicy="none", InstancePollSeconds=60)
    with cluster.node_down():
        assert not is_locked(old)
    cluster.until(lambda: is_locked(old))
    writers = write_to(old)
    await_blocked_writes(cluster, old)
    assert not writers.acknowledged and not rows_of(old)


@long
async def test_no_write_gets_in_while_a_new_term_takes_over_the_lock(cluster, write_to):
    server, held = cluster.topology.master, [CommitLocks(), CommitLocks(), CommitLocks()]
    server.execute("SET GLOBAL read_only = 1")

    async def deposed():
        return frozenset({server.key})

    writers = None
    try:
        for term, locks in enumerate(held, 1):
            leader = DeposedLocks(locks, deposed=deposed, is_changing=bool, report=print, poll=print)
            await leader.hold(server.key, login_of(cluster.topology), FakeLease(term=term))
            writers = writers or write_to(server)
            await asyncio.to_thread(await_blocked_writes, cluster, server)
        assert [locks.is_held(server.key) for locks in held] == [False, False, True]
        assert not writers.acknowledged and not rows_of(server)
    finally:
        for locks in held:
            await locks.release_all()


@long
def test_a_lock_that_was_killed_is_taken_again_and_ends_with_the_deposal(cluster):
    old, _ = depose(cluster, RejoinPolicy="none")
    old.execute("KILL USER orchestray")
    cluster.until(lambda: is_locked(old))
    assert cluster.client("end-deposal", "-i", old.key).returncode == 0
    cluster.until(lambda: not is_locked(old))


@long
def test_a_requested_rejoin_does_not_confirm_a_write_that_was_waiting(cluster):
    old, new = depose(cluster, RejoinPolicy="none")
    with connect(old, cluster.topology.accounts.application) as link:
        link._execute_command(3, "INSERT INTO app.written VALUES (7, 0)")  # without awaiting the reply
        done = cluster.client("rejoin", "-i", old.key)
    assert done.returncode == 0, done.stderr
    new.execute("INSERT INTO app.written VALUES (-1, 0)")
    cluster.until(lambda: rows_of(old) == {-1})


@long
def test_a_hung_master_that_resumes_confirms_nothing_that_its_successor_lacks(cluster, write_to):
    """Semi-sync blocks its commits until the fence disables it, so the lock must come first."""
    old = cluster.start_node(RejoinPolicy="none").wait_settled()
    writers = write_to(old)
    writers.wait_for_write()
    old.pause()
    new = cluster.master(among=cluster.topology.replicas)
    old.resume()
    cluster.node.wait_for_log(BLOCKED)
    await_blocked_writes(cluster, old)
    assert {row for row, _, _ in writers.acknowledged} <= rows_of(new)


@long
def test_a_failover_locks_a_master_that_is_back_before_it_is_deposed(cluster, tmp_path):
    def gate(name):
        wait = f"timeout 100 sh -c 'until [ -e {tmp_path}/{name}.open ]; do sleep 0.05; done'"
        return [f"touch {tmp_path}/{name}; {wait}"]

    hooks = {"PreFailoverProcesses": gate("before"), "FenceProcesses": gate("fence")}
    cluster.start_node(DurabilityPolicy="unmanaged", RejoinPolicy="none", **hooks)
    cluster.node.wait_settled(old := cluster.master(), cluster.topology.replicas)
    old.kill()
    cluster.until((tmp_path / "before").exists)
    old.start()
    (tmp_path / "before.open").touch()
    cluster.until((tmp_path / "fence").exists)
    assert is_locked(old)
    (tmp_path / "fence.open").touch()
    assert cluster.master() is not old and is_locked(old)


@long
def test_the_lock_does_not_hold_up_a_rebuild(cluster):
    old = cluster.start_node().wait_settled()
    cluster.crash_with_unreplicated_commit(old)
    new = cluster.master()
    cluster.supervise()
    assert cluster.wait_settled(seconds=60) is new
    assert [one["State"] for one in cluster.operations("rebuild")] == ["done"]
    new.execute("INSERT INTO app.written VALUES (-1, 0)")
    cluster.until(lambda: rows_of(old) == {-1})


@long
def test_the_grant_that_a_rebuild_needs_gets_past_the_lock(cluster):
    old, _ = depose(cluster, RejoinPolicy="none")
    cluster.until(lambda: is_locked(old))
    old.execute("SET sql_log_bin = 0", "GRANT SHOW VIEW, EVENT ON *.* TO orchestray")
    assert "EVENT" in str(old.query("SHOW GRANTS FOR orchestray"))
    assert is_locked(old)
