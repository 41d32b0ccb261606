"""A candidate that stops responding after it was sent the statement that makes it writable."""

import socket
from contextlib import ExitStack

import pytest

from services.changes.failover import interrupted_promotion
from services.changes.step_errors import RecoveryInterruptedError
from services.mysql.session import FencedSession
from services.planning.eligibility import PromotionPolicy
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.bad_servers import fill_backlog
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
async def harness(make_each_topology, monkeypatch):
    monkeypatch.setattr(interrupted_promotion, "_RESUME_PATIENCE_SECONDS", 0.3)
    harness = RecoveryHarness(make_each_topology(replicas=2))
    harness.create_table()
    harness.write(1)
    wait_until(lambda: all(map(harness.rows, harness.replicas)))
    return harness


async def kill_master(harness):
    await harness.poll_all()
    harness.register(harness.replicas[0], promotion_rule="must")
    harness.master.kill()


async def hang_candidate(harness, monkeypatch):
    prepare = FencedSession.prepare_set_writable

    async def hang(session, *, timeout):
        monkeypatch.setattr(FencedSession, "prepare_set_writable", prepare)
        await prepare(session, timeout=timeout)
        harness.replicas[0].pause()
        harness.lease.seconds = 0.2  # a later term begins only after this lease has ended

    monkeypatch.setattr(FencedSession, "prepare_set_writable", hang)
    with pytest.raises(RecoveryInterruptedError, match=r"unknown whether .* is writable"):
        await harness.recover()
    with pytest.raises(RecoveryInterruptedError, match=r"may already be writable.*--accept-loss"):
        await harness.resume(FakeLease(term=8))
    assert harness.replicas[1].variable("read_only") == "1"


async def test_the_failover_waits_for_a_hung_candidate_and_is_then_repeated(harness, monkeypatch):
    await kill_master(harness)
    before = harness.state()
    await hang_candidate(harness, monkeypatch)
    harness.replicas[0].resume()

    assert not (await harness.resume(FakeLease(term=9))).has_successor
    assert harness.writable() == []
    assert harness.state() == before
    harness.journal.entries.clear()
    harness.lease = FakeLease(term=10)
    harness.assert_sound(await harness.recover(), rows=(1,))


async def test_a_forced_failover_promotes_another_replica(harness, monkeypatch):
    hung, other = harness.replicas
    await kill_master(harness)
    await hang_candidate(harness, monkeypatch)
    try:
        assert not (await harness.resume(FakeLease(term=9), is_forced=True)).has_successor
        harness.journal.entries.clear()
        harness.lease = FakeLease(term=10)
        outcome = await harness.recover(PromotionPolicy(forced=True))
    finally:
        hung.resume()

    assert outcome.successor == other.key
    assert harness.writable() == [other]


@pytest.mark.parametrize("has_only_copy", [False, True])
async def test_an_unreachable_candidate_counts_as_the_master_unless_it_has_the_only_copy(
    harness, monkeypatch, has_only_copy
):
    lost, other = harness.replicas
    if has_only_copy:
        other.execute(other.flavour.to_dialect("STOP REPLICA IO_THREAD"))
        harness.write(2)
    await kill_master(harness)
    await hang_candidate(harness, monkeypatch)
    lost.kill()
    with ExitStack() as sockets:
        listener = sockets.enter_context(socket.create_server((lost.key.hostname, lost.port), backlog=0))
        for connection in fill_backlog(listener):  # so that connection attempts time out
            sockets.enter_context(connection)
        if has_only_copy:
            with pytest.raises(RecoveryInterruptedError, match="may already be writable"):
                await harness.resume(FakeLease(term=9))
        else:
            outcome = await harness.resume(FakeLease(term=9))
            assert (outcome.successor, outcome.verified) == (lost.key, False)

    await harness.poll_all()
    assert harness.seen[other.key].master_key == (harness.master if has_only_copy else lost).key
    assert harness.writable() == []
