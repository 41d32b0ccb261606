"""A candidate that stops responding after it was sent the statement that makes it writable."""

import socket
from contextlib import ExitStack

import pytest

from services.changes.failover import interrupted_promotion
from services.changes.step_errors import RecoveryInterruptedError
from services.mysql.session import FencedSession
from services.planning.eligibility import PromotionPolicy
from tests.support.changes.recovery_world import FakeMandate, World
from tests.support.mysql.bad_servers import fill_backlog
from tests.support.mysql.servers import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
async def world(make_each_topology, monkeypatch):
    monkeypatch.setattr(interrupted_promotion, "_RESUME_PATIENCE_SECONDS", 0.3)
    world = World(make_each_topology(replicas=2))
    world.create_table()
    world.write(1)
    wait_until(lambda: all(map(world.rows, world.replicas)))
    return world


async def kill_master(world):
    await world.look()
    world.register(world.replicas[0], promotion_rule="must")
    world.master.kill()


async def hang_candidate(world, monkeypatch):
    prepare = FencedSession.prepare_set_writable

    async def hang(session, *, timeout):
        monkeypatch.setattr(FencedSession, "prepare_set_writable", prepare)
        await prepare(session, timeout=timeout)
        world.replicas[0].pause()
        world.mandate.seconds = 0.2  # a later term begins only after this lease has ended

    monkeypatch.setattr(FencedSession, "prepare_set_writable", hang)
    with pytest.raises(RecoveryInterruptedError, match=r"unknown whether .* is writable"):
        await world.recover()
    with pytest.raises(RecoveryInterruptedError, match=r"may already be writable.*--accept-loss"):
        await world.resume(FakeMandate(term=8))
    assert world.replicas[1].variable("read_only") == "1"


async def test_the_failover_waits_for_a_hung_candidate_and_is_then_repeated(world, monkeypatch):
    await kill_master(world)
    before = world.state()
    await hang_candidate(world, monkeypatch)
    world.replicas[0].resume()

    assert not (await world.resume(FakeMandate(term=9))).has_successor
    assert world.writable() == []
    assert world.state() == before
    world.journal.entries.clear()
    world.mandate = FakeMandate(term=10)
    world.assert_sound(await world.recover(), rows=(1,))


async def test_a_forced_failover_promotes_another_replica(world, monkeypatch):
    hung, other = world.replicas
    await kill_master(world)
    await hang_candidate(world, monkeypatch)
    try:
        assert not (await world.resume(FakeMandate(term=9), is_forced=True)).has_successor
        world.journal.entries.clear()
        world.mandate = FakeMandate(term=10)
        outcome = await world.recover(PromotionPolicy(forced=True))
    finally:
        hung.resume()

    assert outcome.successor == other.key
    assert world.writable() == [other]


@pytest.mark.parametrize("has_only_copy", [False, True])
async def test_an_unreachable_candidate_counts_as_the_master_unless_it_has_the_only_copy(
    world, monkeypatch, has_only_copy
):
    lost, other = world.replicas
    if has_only_copy:
        other.execute(other.flavour.to_dialect("STOP REPLICA IO_THREAD"))
        world.write(2)
    await kill_master(world)
    await hang_candidate(world, monkeypatch)
    lost.kill()
    with ExitStack() as sockets:
        listener = sockets.enter_context(socket.create_server((lost.key.hostname, lost.port), backlog=0))
        for connection in fill_backlog(listener):  # so that connection attempts time out
            sockets.enter_context(connection)
        if has_only_copy:
            with pytest.raises(RecoveryInterruptedError, match="may already be writable"):
                await world.resume(FakeMandate(term=9))
        else:
            outcome = await world.resume(FakeMandate(term=9))
            assert (outcome.successor, outcome.verified) == (lost.key, False)

    await world.look()
    assert world.seen[other.key].master_key == (world.master if has_only_copy else lost).key
    assert world.writable() == []
