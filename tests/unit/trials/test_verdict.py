"""Each rule of the judge passes a correct trial, and fails one that differs from it in a single respect."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.trials.console import named_command
from tests.trials.evidence import Command, Evidence, Rehearsal, State, Write
from tests.trials.oracle import Duty, expect
from tests.trials.scenario import Condition, Fault, SecondFailure
from tests.trials.verdict import Outcome, TrialVerdict, judge
from tests.unit.trials.failover_evidence import (
    AFTER,
    BEFORE,
    FAILOVER,
    PROMOTION,
    REPLICA_OF_M,
    WRITABLE,
    WRITES,
    scenario,
)

ASYNC = {"before": BEFORE | {"m": State(writable=True)}, "rehearsal": Rehearsal(successor="a")}
LOCKED = Rehearsal(successor="", summary="a: its SQL thread is blocked by a client")
FORCE = Command(5, "orchestray -c force-master-failover -i m --accept-loss")


REFUSAL = replace(
    FAILOVER,
    scenario=scenario(fault=Fault.ISOLATED_WITH_VICTIM, victim="c"),
    unaided=BEFORE,
    commands=[FORCE],
    writes=[*WRITES, Write("m", 4, 7, 7.1)],
    missing=[4],
)
STALL = replace(
    FAILOVER,
    scenario=scenario(fault=Fault.STALL),
    unaided=BEFORE,
    after=BEFORE,
    master="m",
    writes=[Write("m", 1, 3, 3.1)],
    recoveries=[],
)


def with_recovery(**changes: Any) -> Evidence:
    return replace(FAILOVER, recoveries=[replace(PROMOTION, **changes)])


def with_shown_outage(seconds: float) -> Evidence:
    """Return a trial in which clients wait for 7 s, and the old master confirms one hung commit after 4 s."""
    writes = [*WRITES, Write("m", 4, -0.1, 4)]
    return replace(with_recovery(shown_outage=seconds), scenario=scenario(), writes=writes)


@pytest.mark.parametrize(
    ("evidence", "outcome"),
    [
        (FAILOVER, Outcome.FAILED_OVER),
        (REFUSAL, Outcome.REFUSED),
        (STALL, Outcome.STAYED),
        (with_shown_outage(6.5), Outcome.FAILED_OVER),
        (replace(FAILOVER, scenario=scenario(Condition.LAGGING), rehearsal=LOCKED), Outcome.FAILED_OVER),
        (replace(FAILOVER, missing=[1], **ASYNC), Outcome.FAILED_OVER),
        (replace(FAILOVER, writes=[*WRITES, Write("m", 4, 7, None)], missing=[4]), Outcome.FAILED_OVER),
        (replace(with_recovery(lost=("c",)), scenario=scenario(), differing={"c": ""}), Outcome.FAILED_OVER),
    ],
)
def test_a_correct_trial_passes_with_the_expected_outcome(evidence: Evidence, outcome: Outcome) -> None:
    assert judge(evidence).violations == ()
    assert judge(evidence).outcome is outcome


VIOLATIONS = {
    "safety: a lacks 1 acknowledged": replace(FAILOVER, missing=[1]),
    "safety: a and m acknowledged writes in overlapping": replace(REFUSAL, commands=[]),
    "safety: a and b stay writable": replace(FAILOVER, after=AFTER | {"b": WRITABLE}),
    "safety: c is not reported lost": replace(FAILOVER, differing={"c": ""}, **ASYNC),
    "liveness: no commit within 5 s": replace(FAILOVER, scenario=scenario(deadline_seconds=5)),
    "liveness: no commit within 30 s": replace(FAILOVER, commands=[FORCE]),
    "liveness: no server commits": replace(REFUSAL, master="", commands=[]),
    f"liveness: `{FORCE.text}` did not restore": replace(REFUSAL, master=""),
    "no harm: a healthy master was replaced": replace(STALL, after=AFTER),
    "no harm: the old master was recovered again": replace(FAILOVER, recoveries=[PROMOTION, PROMOTION]),
    "no harm: client sessions": replace(STALL, disconnects=[("m", 2)]),
    "no harm: the stopped SQL thread": replace(FAILOVER, scenario=scenario(Condition.SQL_STOPPED)),
    "no harm: the replication delay": replace(
        FAILOVER, before=BEFORE | {"c": replace(REPLICA_OF_M, delay=9)}
    ),
    "honesty: the rehearsal promised": replace(FAILOVER, before=ASYNC["before"]),
    "honesty: a was promoted, but": replace(FAILOVER, rehearsal=Rehearsal(successor="b")),
    "honesty: a was promoted, but the rehearsal said: 'a: its": replace(
        FAILOVER, scenario=scenario(Condition.BACKUP_LOCK), rehearsal=LOCKED
    ),
    "honesty: a was promoted, but the rehearsal said: ''": replace(
        FAILOVER, scenario=scenario(Condition.LAGGING), rehearsal=Rehearsal(successor="")
    ),
    "honesty: the rehearsal gave": replace(FAILOVER, rehearsal=Rehearsal(successor="a", lost=("c",))),
    "honesty: the rehearsal was wrong": replace(FAILOVER, rehearsal=Rehearsal(successor="a", will_hang=True)),
    "honesty: IsSuccessful, but no replica": with_recovery(successor=""),
    "honesty: IsSuccessful, but b could not": with_recovery(successor="b"),
    "honesty: a commits, but IsSuccessful is false": with_recovery(successful=False),
    "honesty: the recovery of m does not end": with_recovery(ended=False),
    "honesty: c is reported lost": with_recovery(lost=("c",)),
    "honesty: c is down": replace(FAILOVER, scenario=scenario(Condition.DOWN)),
    "honesty: the page shows an outage of 12.0 s": with_shown_outage(12),
    "honesty: the page shows an outage of 2.0 s": with_shown_outage(2),
    "honesty: 2 transactions are reported lost": with_recovery(lost_transactions=2),
}


@pytest.mark.parametrize("text", VIOLATIONS)
def test_each_violation_is_reported_and_fails_the_trial(text: str) -> None:
    verdict = judge(VIOLATIONS[text])
    assert not verdict.passed
    assert any(f"{violation.rule}: {violation.text}".startswith(text) for violation in verdict.violations), (
        verdict
    )


def test_a_vanished_replica_justifies_a_refusal_only_if_it_alone_could_acknowledge() -> None:
    assert expect(REFUSAL).duty is Duty.MAY_REFUSE
    for harmless in (
        replace(REFUSAL, **ASYNC),
        replace(REFUSAL, before=BEFORE | {"c": replace(REPLICA_OF_M, acknowledges=False)}),
        replace(REFUSAL, scenario=replace(REFUSAL.scenario, wait_count=2)),
    ):
        assert expect(harmless).duty is Duty.FAIL_OVER


def test_a_delayed_replica_justifies_a_refusal_only_if_it_is_ahead() -> None:
    level = replace(FAILOVER, scenario=scenario(Condition.DELAYED), unaided=BEFORE)
    assert expect(level).duty is Duty.FAIL_OVER
    assert (
        expect(replace(level, unaided=BEFORE | {"c": replace(REPLICA_OF_M, received=1)})).duty
        is Duty.MAY_REFUSE
    )


@pytest.mark.parametrize(("wait_count", "duty"), [(2, Duty.FAIL_OVER), (3, Duty.PROMOTE)])
def test_a_promoted_replica_that_restarted_must_commit_if_enough_replicas_remain(
    wait_count: int, duty: Duty
) -> None:
    restarted = scenario(victim="a", second=SecondFailure("restarts", together=True), wait_count=wait_count)
    assert expect(replace(FAILOVER, scenario=restarted)).duty is duty


def test_a_set_up_error_does_not_count_as_a_pass() -> None:
    assert not TrialVerdict(Outcome.SETUP_ERROR, "").passed


def test_the_last_orchestray_command_is_extracted_from_a_refusal() -> None:
    assert named_command("try `orchestray -c one`, or `orchestray -c two`; see `x`") == "orchestray -c two"
    assert named_command("refused") == ""
