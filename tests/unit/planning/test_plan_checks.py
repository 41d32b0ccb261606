"""The checks applied to every plan: enough semi-sync replicas remain, and stopped threads are reported."""

from itertools import product

import pytest

from services.model.instance import ThreadState
from services.model.keys import NO_KEY
from services.planning.control_subject import ControlPolicy
from services.planning.operations.kinds import plan_operation
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.plan import Plan, Refusal
from services.planning.step_kinds import StepKind
from tests.support.messages import mentions
from tests.unit.planning.builders import LOSSLESS, SEMI_SYNC_REPLICA, healthy_replica, key, master

ONE_SEMI_SYNC_REPLICA = (
    master(**LOSSLESS),
    healthy_replica("a", **SEMI_SYNC_REPLICA),
    healthy_replica("b"),
    healthy_replica("c", master_key=key("a")),
)


def plan_command(words, servers=ONE_SEMI_SYNC_REPLICA, deposed=(), **more):
    name, subject, *other = words.split()
    request = OperationRequest(name=name, key=key(subject), other=key(*other) if other else NO_KEY, **more)
    return plan_operation(
        request, tuple(servers), OperationPolicy(control=ControlPolicy(deposed=frozenset(deposed)))
    )


@pytest.mark.parametrize(
    "words", ["relocate a b", "take-siblings b", "take-master c", "relocate-replicas m b"]
)
def test_a_move_that_would_block_commits_is_refused_unless_forced(words):
    refusal = plan_command(words)
    assert isinstance(refusal, Refusal)
    assert mentions(refusal.reason, "m:3306", "too few")
    assert plan_command(words, force=True).warning == refusal.reason


@pytest.mark.parametrize(
    "name", ["disable-semi-sync-replica", "stop-replica", "detach-replica", "reset-replica"]
)
def test_a_command_that_stops_the_only_semi_sync_replica_warns(name):
    plan = plan_command(f"{name} a")
    assert mentions(plan.warning, "wait count", "1", "none") and plan.warning in plan.notes
    assert not plan_command(f"{name} b").warning
    with_undiscovered_client = master(**LOSSLESS, semi_sync_master_clients=2), *ONE_SEMI_SYNC_REPLICA[1:]
    assert not plan_command(f"{name} a", with_undiscovered_client).warning


def test_waiting_commits_are_released_except_on_a_deposed_master():
    blocked = master(**LOSSLESS), healthy_replica("b")
    for servers, deposed, releases in (
        (blocked, (), True),
        (blocked, [key("m")], False),
        (ONE_SEMI_SYNC_REPLICA, (), False),
    ):
        last = plan_command("enable-semi-sync-replica b", servers, deposed).steps[-1]
        assert (last.kind is StepKind.RELEASE_WRITES) is releases


def test_a_deposed_master_cannot_be_taken_over():
    assert "deposed" in plan_command("graceful-master-takeover m a", deposed=[key("m")]).reason


def test_a_takeover_is_possible_whichever_replicas_acknowledge():
    co_master = {"master_key": key("a"), "using_oracle_gtid": True, "receiver_state": ThreadState.RUNNING}
    for pair, *acks in product(({}, co_master), *[({}, SEMI_SYNC_REPLICA)] * 3):
        for count in range(1, sum(map(bool, acks)) + 1):
            old = master(**LOSSLESS | {"semi_sync_master_wait_count": count}, **pair)
            replicas = (healthy_replica(name, **facts) for name, facts in zip("abc", acks, strict=True))
            plan = plan_command("graceful-master-takeover m a", (old, *replicas))
            assert isinstance(plan, Plan) and not plan.warning, (pair, acks, count)


@pytest.mark.parametrize(
    ("words", "receiver", "outcome"),
    [
        ("relocate b a", ThreadState.RUNNING, "stays stopped"),
        ("relocate b a", ThreadState.STOPPED, "will be started"),
        ("take-siblings a", ThreadState.STOPPED, "stays stopped"),
        ("graceful-master-takeover m a", ThreadState.STOPPED, "stays stopped"),
    ],
)
def test_stopped_sql_threads_are_listed(words, receiver, outcome):
    servers = (
        master(),
        healthy_replica("a"),
        healthy_replica("b", receiver_state=receiver, applier_state=ThreadState.STOPPED),
    )
    assert any(mentions(note, "SQL thread", "b:3306", outcome) for note in plan_command(words, servers).notes)


@pytest.mark.parametrize("words", ["restart-replica a", "repoint a m", "repoint-replicas m"])
def test_a_reconnect_needs_a_spare_acknowledging_replica_on_mysql(words):
    assert mentions(plan_command(words).reason, "m:3306", "pause")
    assert plan_command(words, force=True).steps[-1].kind is StepKind.RELEASE_WRITES
    assert not plan_command(
        words, (*ONE_SEMI_SYNC_REPLICA, healthy_replica("d", **SEMI_SYNC_REPLICA))
    ).warning
