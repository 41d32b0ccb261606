"""Which IO threads are restarted while commits wait, and how raised limits are bounded and restored."""

from dataclasses import replace

import pytest

from services.model.commit_wait import CommitWait, WaitCause
from services.model.durability_policy import UNMANAGED, DurabilityPolicy
from services.model.instance import CheckOutcome, ThreadState
from services.model.raised_limits import (
    MAX_INCREASE,
    next_max_connections,
    with_value,
)
from services.model.records.cluster_record import ClusterRecord, Member, Role
from services.planning.semi_sync.waiting_commits import due_reconnects, limit_restorations, may_block_hosts
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master

POLICY = DurabilityPolicy(name="lossless")
WAIT = CommitWait(WaitCause.ACKNOWLEDGEMENT, sessions=1, seconds=2)
RECORD = ClusterRecord(members=(Member(key=key("m"), role=Role.MASTER),))
WAITING = master(**LOSSLESS, commit_wait=WAIT, cluster_record=RECORD, last_check_outcome=CheckOutcome.OK)
RETRYING = acknowledging("a", receiver_state=ThreadState.OTHER, last_io_errno=2003)
RUNNING = acknowledging("b", receiver_state=ThreadState.RUNNING, semi_sync_replica_status=True)


def restarted(source, *replicas, policy=POLICY, spared=()):
    steps = due_reconnects(source, (source, *replicas), policy, spared)
    return [step.instance.hostname for step in steps if step.kind is StepKind.RECONNECT_RECEIVER]


def failing(outcome, **facts):
    return replace(WAITING, is_last_check_valid=False, last_check_outcome=outcome, commit_wait=None, **facts)


@pytest.mark.parametrize("errno", [0, 1040, 1129, 2003, 2005, 2013])
def test_a_replica_that_retries_after_a_transient_error_is_restarted(errno):
    assert restarted(WAITING, replace(RETRYING, last_io_errno=errno)) == ["a"]


@pytest.mark.parametrize(
    "facts",
    [
        {"last_io_errno": 1045},
        {"last_io_errno": 2061},
        {"receiver_state": ThreadState.STOPPED},
        {"maintenance": "dba: work"},
        {"is_downtimed": True},
        {"is_retired": True},
        {"stored_user": ""},
        {"is_last_check_valid": False},
        {"semi_sync_replica_enabled": False, "sql_delay_seconds": 60},
    ],
)
def test_other_replicas_are_left_alone(facts):
    assert restarted(WAITING, replace(RETRYING, **facts)) == []


def test_the_policy_confirms_that_commits_wait_before_it_restarts_anything():
    confirm, restart = due_reconnects(WAITING, (WAITING, RETRYING), POLICY)
    assert (confirm.kind, confirm.instance, confirm.required) == (StepKind.CONFIRM_BLOCKED, WAITING.key, True)
    assert confirm.options.needs_waiting_commits and confirm.stage < restart.stage


def test_a_restarted_replica_is_reconnected_so_that_the_policy_can_enlist_it():
    assert restarted(WAITING, replace(RETRYING, semi_sync_replica_enabled=False)) == ["a"]


def test_a_running_thread_is_suspected_only_if_enough_seem_connected():
    assert restarted(WAITING, RETRYING, RUNNING) == ["a", "b"]
    assert restarted(WAITING, RETRYING, RUNNING, spared=[key("a"), key("b")]) == ["a"]
    assert restarted(replace(WAITING, semi_sync_master_wait_count=2), RETRYING, RUNNING) == ["a"]


@pytest.mark.parametrize(
    "source",
    [
        replace(WAITING, commit_wait=None),
        replace(WAITING, read_only=True),
        replace(WAITING, is_downtimed=True),
        replace(WAITING, is_galera_node=True),
        replace(WAITING, cluster_record=ClusterRecord()),
        failing(CheckOutcome.SILENT),
        failing(CheckOutcome.STALLED),
        failing(CheckOutcome.REFUSED),
        failing(CheckOutcome.SILENT, has_thread_pool=True),
    ],
)
def test_nothing_is_restarted_unless_the_recorded_master_answers_and_waits(source):
    assert restarted(source, RETRYING) == []


def test_nothing_is_restarted_without_a_policy_in_a_pause_or_beside_another_writer():
    assert restarted(WAITING, RETRYING, policy=UNMANAGED) == []
    assert restarted(WAITING, RETRYING, policy=replace(POLICY, is_paused=True)) == []
    assert restarted(WAITING, RETRYING, acknowledging("c", read_only=False)) == []


def test_a_master_whose_polls_fail_because_of_the_wait_is_still_served():
    assert restarted(failing(CheckOutcome.FAILED), RETRYING) == ["a"]
    assert restarted(failing(CheckOutcome.REJECTED, last_check_errno=1040), RETRYING) == ["a"]
    pool = failing(CheckOutcome.SILENT, has_thread_pool=True)
    assert [step.kind for step in due_reconnects(pool, (pool,), POLICY)] == [StepKind.WIDEN_THREAD_POOL]


def test_the_increase_doubles_up_to_its_bound():
    limit, values = None, [151]
    while (wanted := next_max_connections(limit, values[-1], is_contested=True)) > values[-1]:
        limit = with_value(limit, values[-1], wanted)
        values.append(wanted)
    assert values == [151, 161, 171, 191, 231, 311, 471, 151 + MAX_INCREASE]
    assert limit.original == 151


def test_a_value_that_a_person_has_set_becomes_the_original():
    limit = with_value(None, 151, 161)
    assert limit.explains(151) and limit.explains(161) and not limit.explains(500)
    assert with_value(limit, 500, 510).original == 500


def test_limits_are_restored_only_once_commits_flow():
    raised = replace(WAITING, has_raised_limits=True)
    assert not list(limit_restorations([raised]))
    assert [step.instance for step in limit_restorations([replace(raised, commit_wait=None)])] == [key("m")]


def test_a_host_cache_is_cleared_only_soon_after_a_hang():
    returned = replace(WAITING, returned_at=100.0, checked_at=101.0)
    assert may_block_hosts(returned)
    assert not may_block_hosts(replace(returned, checked_at=400.0, blocked_hosts=("192.0.2.1",)))
