"""The seeds cover every server setting, and each rule about those settings can fail a trial."""

from __future__ import annotations

import json
from dataclasses import asdict, replace
from typing import Any

import pytest
from pydantic import TypeAdapter

from tests.trials.evidence import Command, Evidence, Monitoring, Rehearsal, Write
from tests.trials.fitness import END_OFFLINE_MODE
from tests.trials.managed import judge_managed
from tests.trials.operations import OperationEvidence, Reply, judge_operation
from tests.trials.oracle import Duty, expect
from tests.trials.scenario import (
    Condition,
    Effect,
    OddReplica,
    Reader,
    Replica,
    Scenario,
    Surroundings,
    scenario_of,
)
from tests.trials.surroundings import with_surroundings
from tests.trials.tls import with_tls
from tests.trials.verdict import Outcome, TrialVerdict, judge, with_monitoring_violations
from tests.unit.trials import takeover_evidence as takeover
from tests.unit.trials.failover_evidence import (
    AFTER,
    BEFORE,
    FAILOVER,
    PROMOTION,
    REPLICA_OF_A,
    REPLICA_OF_M,
    WRITES,
)

SCENARIOS = [with_surroundings(scenario_of(seed)) for seed in range(1, 151)]
CLOSED = OddReplica("a", Effect.CLOSED, "offline_mode", "ON")
WEAKER = OddReplica("a", Effect.WEAKER, "sync_binlog", "0")
DIFFERENT = OddReplica("a", Effect.DIFFERENT, "sql_mode", "")
A_AHEAD = AFTER | {"a": replace(AFTER["a"], received=1)}


def test_surroundings_leave_the_scenario_unchanged_and_survive_a_json_round_trip() -> None:
    adapter = TypeAdapter(Scenario)
    for drawn in SCENARIOS:
        assert replace(drawn, surroundings=Surroundings()) == scenario_of(int(drawn.name))
        assert adapter.validate_json(json.dumps(asdict(drawn))) == drawn


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
def test_150_seeds_cover_every_setting(flavour: str) -> None:
    drawn = [scenario.surroundings for scenario in SCENARIOS if scenario.flavour == flavour]
    for field in ("stock_reconnect", "report_host", "session_defaults"):
        assert {getattr(surroundings, field) for surroundings in drawn} == {True, False}
    assert len({surroundings.binlogs for surroundings in drawn}) == 3
    assert {surroundings.reader for surroundings in drawn} == {None, *Reader}
    variables = {surroundings.odd.variable for surroundings in drawn if surroundings.odd}
    assert len(variables - {"offline_mode"}) == 4
    assert ("offline_mode" in variables) == (flavour == "mysql")


def test_a_replica_in_offline_mode_never_has_replicas() -> None:
    for drawn in filter(lambda scenario: scenario.closed, SCENARIOS):
        assert not drawn.replicas_of(drawn.closed)
        assert drawn.closed not in drawn.initial_layout().sources.values()


def failover_with(odd: OddReplica, text: str = "", **changes: Any) -> Evidence:
    """Return a trial in which ``a`` is promoted, and its recovery has this text."""
    scenario = replace(FAILOVER.scenario, surroundings=Surroundings(odd=odd), **changes)
    return replace(FAILOVER, scenario=scenario, recoveries=[replace(PROMOTION, text=text)])


def offline_successor(**changes: Any) -> Evidence:
    """Return a trial in which the offline replica is ahead, and the operator disables ``offline_mode``."""
    recovery = replace(PROMOTION, **{"successful": False, "text": f"run `{END_OFFLINE_MODE}`", **changes})
    return replace(
        failover_with(CLOSED), unaided=A_AHEAD, recoveries=[recovery], commands=[Command(5, END_OFFLINE_MODE)]
    )


ONLY_A = (Replica("a"), Replica("b", Condition.MUST_NOT), Replica("c", Condition.MUST_NOT))
ONLY_CANDIDATE = replace(
    offline_successor(),
    scenario=failover_with(CLOSED, replicas=ONLY_A).scenario,
    unaided=AFTER,
    rehearsal=Rehearsal(successor="a", needs_human=True),
)
B_AHEAD = failover_with(replace(WEAKER, name="b"), ahead="b")
PASSES = {
    "a closed replica that is ahead is promoted": offline_successor(),
    "its siblings are lost until it is opened": replace(
        offline_successor(lost=("b", "c")), rehearsal=Rehearsal(successor="a", lost=("b", "c"))
    ),
    "a closed replica is the only candidate": ONLY_CANDIDATE,
    "a closed replica is passed over": failover_with(replace(CLOSED, name="b")),
    "a weaker replica may have been ahead": failover_with(WEAKER, "sync_binlog = 0", idle=False),
    "a weaker replica is ahead": failover_with(WEAKER, "sync_binlog = 0", ahead="a"),
    "a weaker replica hands over": replace(B_AHEAD, unaided=A_AHEAD),
    "a different replica does not rank lower": failover_with(DIFFERENT, "sql_mode differs"),
    "the rehearsal cannot know a late change": replace(
        failover_with(replace(CLOSED, name="b", late=True)), rehearsal=Rehearsal(successor="b")
    ),
}
VIOLATIONS = {
    "no commit within 30 s although the outlook promised": replace(
        ONLY_CANDIDATE, rehearsal=FAILOVER.rehearsal
    ),
    "a was promoted despite offline_mode, although b had": replace(offline_successor(), unaided=AFTER),
    "IsSuccessful, but a has offline_mode": offline_successor(successful=True),
    "the recovery does not name `SET GLOBAL offline_mode = OFF`": offline_successor(
        text="offline_mode is on"
    ),
    "`SET GLOBAL offline_mode = OFF` did not restore": replace(
        offline_successor(), master="", writes=WRITES[:1]
    ),
    "a was promoted despite sync_binlog": failover_with(WEAKER, "sync_binlog = 0"),
    "a was promoted with sync_binlog = 0": failover_with(WEAKER, idle=False),
    "a was promoted with sql_mode": failover_with(DIFFERENT, "sync_binlog"),
    "a was promoted without the last transaction of b": B_AHEAD,
    "no commit within 30 s": replace(failover_with(WEAKER), unaided=BEFORE, commands=[Command(5, "force")]),
    "a was promoted, but the rehearsal said": replace(
        failover_with(replace(CLOSED, name="b")), rehearsal=Rehearsal(successor="b")
    ),
}


@pytest.mark.parametrize("case", PASSES)
def test_a_correct_failover_passes(case: str) -> None:
    assert judge(PASSES[case]).violations == ()


@pytest.mark.parametrize("text", VIOLATIONS)
def test_a_wrong_failover_is_reported_as_a_violation(text: str) -> None:
    verdict = judge(VIOLATIONS[text])
    assert any(violation.text.startswith(text) for violation in verdict.violations), verdict


def test_an_offline_replica_that_is_ahead_justifies_a_refusal_only_if_ineligible() -> None:
    ahead = replace(
        failover_with(replace(CLOSED, name="c")), unaided=BEFORE | {"c": replace(REPLICA_OF_M, received=1)}
    )
    assert expect(ahead).duty is Duty.FAIL_OVER
    banned = replace(ahead.scenario, replicas=ONLY_A)
    assert expect(replace(ahead, scenario=banned)).duty is Duty.MAY_REFUSE


def test_an_unreported_setting_of_the_successor_also_fails_a_managed_trial() -> None:
    evidence = replace(failover_with(DIFFERENT, policy="lossless.block"), after=AFTER | {"m": REPLICA_OF_A})
    evidence.writes = [Write("a", 2, 6, 6.1)]
    assert [
        violation.rule for violation in judge_managed(evidence, during="a", reported=set()).violations
    ] == ["fitness"]


def takeover_to(odd: OddReplica, text: str = "", *, is_refused: bool = False) -> OperationEvidence:
    evidence = takeover.CLEAN
    evidence = replace(evidence, scenario=replace(evidence.scenario, surroundings=Surroundings(odd=odd)))
    if not is_refused:
        return replace(evidence, reply=Reply(True, "done", "a", text))
    refusal, commits = takeover.REFUSAL, [(0, "m"), (0.5, "m")]
    return replace(evidence, dry_run=refusal, reply=refusal, after=evidence.before, commits=commits)


@pytest.mark.parametrize(
    ("evidence", "text"),
    [
        (takeover_to(CLOSED, is_refused=True), ""),
        (takeover_to(WEAKER, "a has sync_binlog = 0"), ""),
        (takeover_to(CLOSED), "the takeover to a was not refused"),
        (replace(takeover_to(CLOSED, is_refused=True), after=takeover.AFTER), "the refusal changed"),
        (takeover_to(WEAKER, is_refused=True), "a possible takeover was refused"),
        (takeover_to(DIFFERENT, is_refused=True), "a possible takeover was refused"),
        (takeover_to(DIFFERENT), "a was promoted with sql_mode"),
    ],
)
def test_takeover_must_refuse_an_offline_replica_and_report_other_settings(
    evidence: OperationEvidence, text: str
) -> None:
    violations = judge_operation(evidence).violations
    assert any(text in violation.text for violation in violations) if text else violations == ()


@pytest.mark.parametrize(
    ("evidence", "text"),
    [
        (Monitoring(undiscovered=["b"]), "b was not discovered"),
        (Monitoring(strangers=["cdc:3306"]), "cdc:3306 is listed"),
        (Monitoring(open_transactions=["m"]), "a transaction stays open on m"),
        (Monitoring(is_ddl_blocked=True), "ALTER TABLE is blocked"),
    ],
)
def test_harmful_monitoring_fails_a_trial(evidence: Monitoring, text: str) -> None:
    passed = TrialVerdict(Outcome.DONE, "")
    assert with_monitoring_violations(passed, Monitoring()) == passed
    verdict = with_monitoring_violations(passed, evidence)
    assert not verdict.passed
    assert verdict.violations[0].text.startswith(text)


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
def test_half_of_the_seeds_use_tls_and_are_otherwise_unchanged(flavour: str) -> None:
    plain = [scenario for scenario in SCENARIOS[:100] if scenario.flavour == flavour]
    drawn = [with_tls(scenario, int(scenario.name)) for scenario in plain]
    assert sum(scenario.tls for scenario in drawn) == len(drawn) / 2
    assert [replace(scenario, tls=False) for scenario in drawn] == plain
