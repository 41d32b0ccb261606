"""Another server, or an older copy, takes an address after a change was planned."""

import asyncio
import shutil

import pytest

from services.model.records.recoveries import JournalPhase
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from tests.support.changes.dba_actions import back_up, is_writable, restore
from tests.support.changes.fakes import FakeLease
from tests.support.changes.operation_runner import run_operation
from tests.support.mysql.replica_setup import dialect, reconfigure
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def harness(make_cluster):
    """Both replicas have row 1, which the backup of the first one lacks."""
    harness = make_cluster(semi_sync=None)
    first = harness.replicas[0]
    first.execute(
        "STOP REPLICA", dialect(first).change_options({"PASSWORD": "'outdated'"})
    )  # it cannot catch up
    back_up(first)
    reconfigure(
        first,
        dialect(first).change_options({"PASSWORD": f"'{harness.topology.accounts.replication.password}'"}),
    )
    harness.write(1)
    wait_until(lambda: all(harness.rows(replica) == {1} for replica in harness.replicas))
    yield harness
    shutil.rmtree(first.folder / "backup")


def replace(server, *, keeps_uuid=True, is_read_only=True):
    server.kill()
    restore(server, keeps_uuid=keeps_uuid)
    server.start()
    server.execute(f"SET GLOBAL read_only = {is_read_only:d}")


def replace_at(harness, kind, server, **how):
    harness.journal.at(kind, JournalPhase.INTENT, lambda: asyncio.to_thread(replace, server, **how))


async def fail_master(harness):
    await harness.poll_all()
    harness.register(harness.replicas[0], promotion_rule="prefer")
    harness.master.kill()


@pytest.mark.essential_cases("mariadb-True")
@pytest.mark.parametrize("keeps_uuid", [True, False])
async def test_a_replaced_successor_is_not_made_writable(harness, keeps_uuid):
    replaced, other = harness.replicas
    await fail_master(harness)
    replace_at(harness, StepKind.MAKE_WRITABLE, replaced, keeps_uuid=keeps_uuid)
    outcome = await harness.recover()
    assert harness.assert_sound(outcome, rows=(1,), lost=[replaced]) is other
    is_other_server = not keeps_uuid and replaced.flavour.name != "mariadb"
    assert ("taken its address" if is_other_server else "no longer has") in outcome.failures[replaced.key]


async def test_a_replaced_successor_that_would_stay_read_only_is_not_recorded(harness):
    replaced, other = harness.replicas
    await fail_master(harness)
    replace_at(harness, StepKind.RECHECK_OLD_MASTER, replaced)
    outcome = await harness.recover(PromotionPolicy(apply_promotion=False))
    assert (outcome.successor, harness.deposed) == (other.key, [(harness.master.key, other.key)])


async def test_a_resumed_failover_does_not_take_a_writable_replacement_for_its_successor(harness):
    replaced, other = harness.replicas
    await fail_master(harness)

    async def crash():
        raise OSError("the leader is gone")

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.DONE, crash)
    with pytest.raises(OSError, match="is gone"):
        await harness.recover()
    replace(replaced, is_read_only=False)
    outcome = await harness.resume(FakeLease(term=2))
    assert not outcome.has_successor
    assert not replicates_from(other, replaced)


async def test_a_candidate_does_not_catch_up_from_a_replaced_replica(harness):
    replaced, candidate = harness.replicas
    harness.replicate_only_to(replaced)
    harness.write(2)
    wait_until(lambda: harness.rows(replaced) == {1, 2})
    await fail_master(harness)
    harness.register(replaced, promotion_rule="must_not")
    replace_at(harness, StepKind.FETCH_MISSING, replaced)
    await harness.recover()
    assert f"{replaced.key}: it was replaced or has lost data" in "\n".join(harness.journal.messages)
    assert harness.rows(candidate) == {1}


async def test_a_replaced_server_is_still_set_read_only(harness):
    replaced, _ = harness.replicas
    replace_at(harness, StepKind.SET_READ_ONLY, replaced, is_read_only=False)
    outcome = await run_operation(harness, "set-read-only", replaced)
    assert (outcome.errors, is_writable(replaced)) == ((), False)
