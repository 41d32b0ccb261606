"""What the durability policy does when a job announces the stop of a replica."""

from __future__ import annotations

from dataclasses import replace

from services.model.downtime_kinds import DowntimeKind
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import ThreadState
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, replica

CONTINUE = DurabilityPolicy(name="lossless", may_continue=True)
RECORD = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"),), started_at=1000)
MASTER = master(
    **LOSSLESS, semi_sync_master_clients=1, durability=RECORD, started_at=1000, uptime_seconds=900
)
STAYING = acknowledging("a", receiver_state=ThreadState.RUNNING, semi_sync_replica_status=True)
LEAVING = replace(STAYING, is_downtimed=True, downtime_kind=DowntimeKind.STOP)


def plans(*servers, policy=CONTINUE):
    return list(due_plans(servers[0], servers, policy))


def test_the_master_is_recorded_as_unprotected_before_semi_sync_is_weakened():
    (plan,) = plans(MASTER, LEAVING)
    assert (plan.name, plan.steps[0].options.record.protection) == (Transition.SUSPEND, Protection.SUSPENDED)
    assert plan.steps[-1].kind is StepKind.SEMI_SYNC_SOURCE_OFF


def test_block_a_pause_and_an_ordinary_downtime_keep_the_protection():
    assert plans(MASTER, LEAVING, policy=replace(CONTINUE, may_continue=False)) == []
    assert plans(MASTER, LEAVING, policy=replace(CONTINUE, is_paused=True)) == []
    assert plans(MASTER, replace(LEAVING, downtime_kind=DowntimeKind.RESTART)) == []
    assert (
        plans(MASTER, replace(STAYING, is_downtimed=True, downtime_reason="mysqld upgrade (stopping)")) == []
    )


def test_another_replica_takes_over_instead_even_if_it_lags():
    spare = replica("b", receiver_state=ThreadState.RUNNING, replication_lag_seconds=100)
    assert [plan.name for plan in plans(MASTER, LEAVING, spare)] == [Transition.JOIN]


def test_protection_returns_only_when_the_announcement_ends():
    record = replace(RECORD, protection=Protection.SUSPENDED)
    unprotected = replace(MASTER, semi_sync_master_enabled=False, durability=record)
    assert plans(unprotected, LEAVING) == []
    assert [plan.name for plan in plans(unprotected, STAYING)] == [Transition.RESTORE]
