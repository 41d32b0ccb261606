"""A replica whose first connection from the failover times out."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from services.model.durability_policy import DurabilityPolicy
from services.model.records.durability_record import DurabilityRecord, Protection
from services.model.records.recoveries import JournalPhase
from services.mysql.dialect import modern_columns
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from tests.support.changes.fakes import FakeLease, MemoryCluster
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@asynccontextmanager
async def dead_master_and_late_replica(harness, connections=1):
    """Kill the master, and yield a relay to the last replica that delays so many connections."""
    await harness.poll_all()
    harness.master.kill()
    late = harness.replicas[-1]
    async with Proxy(late.key) as relay:
        harness.seen[relay.key] = replace(harness.seen.pop(late.key), key=relay.key)
        for _ in range(connections):
            relay.delay_next(60)
        yield relay


def source_host(server):
    return modern_columns(server.query("SHOW REPLICA STATUS")[0])["Source_Host"]


def written_harness(topology):
    harness = RecoveryHarness(topology, detach_lost=True)
    harness.create_table()
    harness.write(1)
    wait_until(lambda: all(harness.rows(replica) == {1} for replica in harness.replicas))
    return harness


async def test_it_is_moved_after_the_promotion_instead_of_being_detached(make_each_topology):
    harness = written_harness(make_each_topology(replicas=2, semi_sync=None))
    async with dead_master_and_late_replica(harness):
        outcome = await harness.recover()
    assert harness.assert_sound(outcome, rows=[1]) is harness.replicas[0]
    kinds = [entry.kind for entry in harness.journal.entries]
    assert kinds.index(StepKind.MAKE_WRITABLE.value) < kinds.index(StepKind.REPOINT.value)


async def test_a_repoint_whose_connection_times_out_is_repeated(make_each_topology):
    harness = written_harness(make_each_topology(replicas=2, semi_sync=None))
    late, user = harness.replicas[-1], harness.topology.accounts.orchestray.user
    async with dead_master_and_late_replica(harness, connections=0) as relay:

        async def disconnect():
            relay.delay_next(60)
            late.execute(
                *(f"KILL {row['Id']}" for row in late.query("SHOW PROCESSLIST") if row["User"] == user)
            )

        harness.journal.at(StepKind.REPOINT, JournalPhase.INTENT, disconnect)
        outcome = await harness.recover(PromotionPolicy(designated=harness.replicas[0].key))
    harness.assert_sound(outcome, rows=[1])
    repoints = [entry.phase for entry in harness.journal.entries if entry.kind == StepKind.REPOINT.value]
    assert JournalPhase.FAILED in repoints


async def test_it_is_detached_if_it_has_what_the_new_master_lacks(make_each_topology):
    harness = written_harness(make_each_topology(replicas=2, semi_sync=None))
    late = harness.replicas[-1]
    await harness.poll_all()
    harness.replicate_only_to(late)
    harness.write(2)
    wait_until(lambda: harness.rows(late) == {1, 2})
    async with dead_master_and_late_replica(harness) as relay:
        outcome = await harness.recover(PromotionPolicy(forced=True))
    assert "it has executed" in outcome.failures[relay.key]
    assert source_host(late).startswith("//")


async def test_it_is_not_detached_without_having_been_judged(make_mariadb_topology):
    harness = written_harness(make_mariadb_topology(replicas=2, semi_sync=None))
    async with dead_master_and_late_replica(harness, connections=2) as relay:
        outcome = await harness.recover()
    assert set(outcome.failures) == {relay.key}
    assert not source_host(harness.replicas[-1]).startswith("//")


async def test_a_resumed_failover_judges_it_too(make_mariadb_topology):
    harness = written_harness(make_mariadb_topology(replicas=2, semi_sync=None))

    async def crash():
        raise ConnectionAbortedError

    harness.journal.at(StepKind.FORGET_SOURCE, JournalPhase.INTENT, crash)
    async with dead_master_and_late_replica(harness):
        with pytest.raises(ConnectionAbortedError):
            await harness.recover()
        outcome = await harness.resume(FakeLease(term=harness.lease.term + 1))
    harness.assert_sound(outcome, rows=[1])


async def test_under_a_policy_it_is_recorded_before_it_acknowledges(make_each_topology, monkeypatch):
    harness = written_harness(make_each_topology(replicas=3, semi_sync="lossless"))
    late, stored = harness.replicas[-1], []

    async def store_durability(_cluster, master, record):
        stored.append((record, replicates_from(late, harness.server(master))))

    monkeypatch.setattr(MemoryCluster, "store_durability", store_durability, raising=False)
    async with dead_master_and_late_replica(harness) as relay:
        keys = (harness.replicas[0].key, harness.replicas[1].key, relay.key)
        harness.register(
            harness.master, durability=DurabilityRecord(protection=Protection.PROTECTED, replicas=keys)
        )
        policy = PromotionPolicy(durability=DurabilityPolicy(name="lossless"), forced=True)
        outcome = await harness.recover(policy)
    promoted = harness.assert_sound(outcome, rows=[1])
    assert [(relay.key in record.replicas, follows) for record, follows in stored] == [
        (False, False),
        (True, False),
    ]
    assert promoted.status(promoted.flavour.semi_sync_clients) == "2"
