"""The stored record of a recovery can be replayed, and leads to the same decision."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from services.changes.journal.explanation import (
    DECISION_KIND,
    RECORD_KIND,
    StoredExplanation,
    pack_decision,
    read_explanation,
    read_last_decision,
    record_to_json,
    replay,
)
from services.changes.journal.recovery_record import Decision, RecoveryRecord, remark
from services.model.channel import Channel
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import RefusalCode
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, plan_of, replica

UNFIT = PromotionPolicy(
    ignores=lambda server: server == key("b"),
    undrainable=frozenset({key("a")}),
    unfit={key("a"): "it could not be prepared"},
    lag_limit_seconds=60,
    fences=True,
)
BY_POSITION: dict[str, Any] = {
    "using_oracle_gtid": False,
    "read_coordinates": BinlogCoordinates("binlog.000002", 700),
    "exec_coordinates": BinlogCoordinates("binlog.000002", 700),
    "self_coordinates": BinlogCoordinates("own.000001", 9),
}


def entry(detail: str) -> JournalEntry:
    return JournalEntry(
        recovery_uid="1:a", term=1, step_no=0, kind=RECORD_KIND, phase=JournalPhase.DONE, detail=detail, at=""
    )


def recorded(frozen: FrozenCluster, policy: PromotionPolicy) -> str:
    decided = plan_promotion(frozen, policy, first_step=200)
    record = RecoveryRecord()
    record.decisions.append(Decision(frozen=frozen, policy=policy, first_step=200, decided=decided))
    return record_to_json(record)


@pytest.mark.parametrize(
    ("failed", "reachable", "gone", "policy"),
    [
        (
            master("m:1-7", **LOSSLESS),
            [
                acknowledging("a", "m:1-5", "m:4-6", promotion_rule="must"),
                acknowledging("b", "m:1-6", "m:5-8"),
            ],
            [],
            PromotionPolicy(),
        ),
        (
            master(),
            [replica("a"), replica("b", "m:1-6"), replica("c", channels=(Channel(name="x"),))],
            [],
            UNFIT,
        ),
        (master(), [replica("a", promotion_rule="must_not")], [replica("b")], PromotionPolicy()),
        (master(**LOSSLESS), [acknowledging("a")], [acknowledging("b", seen_at=0.0)], PromotionPolicy()),
        (master(), [replica("a", **BY_POSITION)], [], PromotionPolicy(drained=frozenset({key("a")}))),
    ],
)
def test_replaying_a_recorded_decision_gives_the_same_result(
    failed: Instance, reachable: list[Instance], gone: list[Instance], policy: PromotionPolicy
) -> None:
    frozen = FrozenCluster(
        cluster_id="c",
        failed=replace(failed, last_check_outcome=CheckOutcome.REFUSED),
        reachable=tuple(reachable),
        unreachable=tuple(gone),
        seen=tuple(reachable),
        why={server.key: "it did not answer" for server in gone},
    )
    (decision,) = read_explanation([entry(recorded(frozen, policy))]).decisions
    assert decision.frozen == frozen
    again, difference = replay(decision)
    assert difference == ""
    assert decision.ranking == again.ranking
    others = replace(frozen, reachable=(replica("d"),), unreachable=(), seen=())
    assert replay(replace(decision, frozen=others))[1] != ""


def test_recorded_steps_have_their_times_remarks_and_errors() -> None:
    record, step = RecoveryRecord(), plan_of(master(), replica("a")).steps[0]
    with record.running(step):
        remark("unreachable: refused")
    remark("outside of a step")
    with pytest.raises(OSError, match="gone"), record.running(step):
        raise OSError("gone")
    succeeded, failed = read_explanation([entry(record_to_json(record))]).steps
    assert (succeeded.step.kind, succeeded.saw, succeeded.error) == (
        StepKind.RECHECK_OLD_MASTER,
        ("unreachable: refused",),
        "",
    )
    assert (failed.saw, failed.error) == ((), "gone")
    assert 0 <= succeeded.began <= failed.began


def test_a_journal_without_a_record_explains_nothing() -> None:
    other = replace(entry("{}"), kind="plan")
    assert read_explanation([other]) == StoredExplanation()


def test_a_record_that_is_too_long_for_the_journal_drops_its_decisions() -> None:
    long = ",".join(f"{number:08x}-0000-0000-0000-000000000000:1" for number in range(9000))
    frozen = FrozenCluster(
        cluster_id="c", failed=replace(master(), executed_gtid_set=long), reachable=(), unreachable=()
    )
    text = recorded(frozen, PromotionPolicy(designated=NO_KEY))
    assert len(text) < 1000
    assert json.loads(text)["format"] == 1
    assert read_explanation([entry(text)]).decisions == ()


@pytest.mark.parametrize("has_record", [True, False])
def test_the_decision_of_a_large_cluster_is_read_from_its_own_entry(has_record: bool) -> None:
    replicas = tuple(replace(master(), key=InstanceKey(f"replica-{number}", 3306)) for number in range(300))
    frozen = FrozenCluster(cluster_id="c", failed=master(), reachable=(), unreachable=replicas, seen=replicas)
    policy = PromotionPolicy()
    decision = Decision(frozen=frozen, policy=policy, first_step=200, decided=plan_promotion(frozen, policy))
    record = entry(recorded(frozen, policy))
    assert read_last_decision([record]) is None
    journal = [replace(entry(pack_decision(decision)), kind=DECISION_KIND), *[record] * has_record]
    assert len(read_last_decision(journal).frozen.unreachable) == 300
    assert len(read_explanation(journal).decisions) == has_record


def test_replay_compares_the_code_of_a_refusal_and_not_its_wording() -> None:
    frozen = FrozenCluster(cluster_id="c", failed=master(), reachable=(), unreachable=())
    (decision,) = read_explanation([entry(recorded(frozen, PromotionPolicy()))]).decisions
    reworded = replace(decision, refusal="other words", cause=replace(decision.cause, text="other words"))
    assert replay(reworded)[1] == ""
    assert replay(replace(reworded, cause=None))[1] == "", "the oldest records have no code"
    assert replay(replace(decision, cause=replace(decision.cause, code=RefusalCode.WRITE_GATE)))[1]
