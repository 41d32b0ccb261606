"""When a failover is undone in favour of a master that has returned."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from services.changes.failover.returned_master import MasterReturnedError, ReturnWatch
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.returned_master import may_stay_master
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master

POLICY = PromotionPolicy()
FAILED = master(**LOSSLESS, started_at=1000, is_last_check_valid=False, checked_at=100.0)
REPLICA = acknowledging("a", "m:1-3", "m:1-5")
FROZEN = FrozenCluster(cluster_id="c", failed=FAILED, reachable=(REPLICA,), unreachable=())
AWAKE = replace(FAILED, is_last_check_valid=True, checked_at=105.0)
DRAIN = Step(number=100, stage=2, kind=StepKind.DRAIN, instance=key("a"), what="apply its relay log")
FENCE = Step(number=99, stage=1, kind=StepKind.FENCE, instance=key("m"), what="run FenceProcesses")


@pytest.mark.parametrize(
    "facts",
    [
        {"is_last_check_valid": False},
        {"checked_at": 100.0},
        {"server_uuid": "another"},
        {"executed_gtid_set": ""},
        {"semi_sync_master_enabled": False},
        {"started_at": 2000},
        {"read_only": True},
        {"maintenance": "dba: upgrade"},
    ],
    ids=str,
)
def test_any_doubt_about_the_master_lets_the_failover_go_on(facts):
    assert may_stay_master(FROZEN, POLICY, (AWAKE, REPLICA))
    assert not may_stay_master(FROZEN, POLICY, (replace(AWAKE, **facts), REPLICA))


async def is_undone(*, waited=3.0, policy=POLICY, done=(), hangs=False):
    async def poll():
        await asyncio.sleep(3600 if hangs else 0)
        return AWAKE, REPLICA

    watch = ReturnWatch(poll)
    try:
        for _ in range(5):
            watch.check(DRAIN, waited, FROZEN, policy, done)
            await asyncio.sleep(0)
    except MasterReturnedError:
        return True
    finally:
        watch.close()
    return False


async def test_a_quick_a_forced_or_a_fenced_failover_is_not_undone_and_none_waits_for_the_poll():
    assert await is_undone()
    assert not await is_undone(waited=0.0)
    assert not await is_undone(policy=replace(POLICY, forced=True))
    assert not await is_undone(done=[FENCE])
    assert not await is_undone(hangs=True)
