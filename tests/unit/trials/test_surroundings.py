"""Drawn server settings cover what the trials promise, and each of their rules can fail."""

from __future__ import annotations

import json
from dataclasses import asdict, replace
from typing import Any

import pytest
from pydantic import TypeAdapter

from tests.trials.evidence import Command, Evidence, Monitoring, Rehearsal, Write
from tests.trials.fitness import OPENING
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
from tests.trials.verdict import Outcome, Verdict, judge, with_monitoring
from tests.unit.trials import test_operations as takeover
from tests.unit.trials.test_verdict import AFTER, BEFORE, FAILOVER, OF_A, OF_M, PROMOTION, WRITES

SCENARIOS = [with_surroundings(scenario_of(seed)) for seed in range(1, 151)]
CLOSED = OddReplica("a", Effect.CLOSED, "offline_mode", "ON")
WEAKER = OddReplica("a", Effect.WEAKER, "sync_binlog", "0")
DIFFERENT = OddReplica("a", Effect.DIFFERENT, "sql_mode", "")
A_AHEAD = AFTER | {"a": replace(AFTER["a"], received=1)}


def test_a_seed_keeps_the_rest_of_its_scenario_and_replays_from_its_file() -> None:
    adapter = TypeAdapter(Scenario)
    for drawn in SCENARIOS:
        assert replace(drawn, surroundings=Surroundings()) == scenario_of(int(drawn.name))
        assert adapter.validate_json(json.dumps(asdict(drawn))) == drawn


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
def test_150_seeds_cover_every_setting(flavour: str) -> None:
    drawn = [one.surroundings for one in SCENARIOS if one.flavour == flavour]
    for field in ("stock_reconnect", "report_host", "session_defaults"):
        assert {getattr(one, field) for one in drawn} == {True, False}
    assert len({one.binlogs for one in drawn}) == 3
    assert {one.reader for one in drawn} == {None, *Reader}
    variables = {one.odd.variable for one in drawn if one.odd}
    assert len(variables - {"offline_mode"}) == 4
    assert ("offline_mode" in variables) == (flavour == "mysql")


def test_a_closed_replica_never_has_replicas() -> None:
    for drawn in filter(lambda one: one.closed, SCENARIOS):
        assert not drawn.replicas_of(drawn.closed)
        assert drawn.closed not in drawn.initial().sources.values()


def having(odd: OddReplica, text: str = "", **changes: Any) -> Evidence:
    """Return a trial in which ``a`` is promoted, and its recovery has this text."""
    scenario = replace(FAILOVER.scenario, surroundings=Surroundings(odd=odd), **changes)
    return replace(FAILOVER, scenario=scenario, recoveries=[replace(PROMOTION, text=text)])


def opened(**changes: Any) -> Evidence:
    """Return a trial in which the closed replica is ahead, and the operator opens it as told."""
    recovery = replace(PROMOTION, **{"successful": False, "text": f"run `{OPENING}`", **changes})
    return replace(having(CLOSED), unaided=A_AHEAD, recoveries=[recovery], commands=[Command(5, OPENING)])


ONLY_A = (Replica("a"), Replica("b", Condition.MUST_NOT), Replica("c", Condition.MUST_NOT))
ONLY_CANDIDATE = replace(opened(), scenario=having(CLOSED, replicas=ONLY_A).scenario, unaided=AFTER)
B_AHEAD = having(replace(WEAKER, name="b"), ahead="b")
PASSES = {
    "a closed replica that is ahead is promoted": opened(),
    "its siblings are lost until it is opened": replace(
        opened(lost=("b", "c")), rehearsal=Rehearsal(successor="a", lost=("b", "c"))
    ),
    "a closed replica is the only candidate": ONLY_CANDIDATE,
    "a closed replica is passed over": having(replace(CLOSED, name="b")),
    "a weaker replica may have been ahead": having(WEAKER, "sync_binlog = 0", idle=False),
    "a weaker replica is ahead": having(WEAKER, "sync_binlog = 0", ahead="a"),
    "a weaker replica hands over": replace(B_AHEAD, unaided=A_AHEAD),
    "a different replica does not rank lower": having(DIFFERENT, "sql_mode differs"),
    "the rehearsal cannot know a late change": replace(
        having(replace(CLOSED, name="b", late=True)), rehearsal=Rehearsal(successor="b")
    ),
}
VIOLATIONS = {
    "a was promoted despite offline_mode, although b had": replace(opened(), unaided=AFTER),
    "IsSuccessful, but a has offline_mode": opened(successful=True),
    "the recovery does not name `SET GLOBAL offline_mode = OFF`": opened(text="offline_mode is on"),
    "`SET GLOBAL offline_mode = OFF` did not restore": replace(opened(), master="", writes=WRITES[:1]),
    "a was promoted despite sync_binlog": having(WEAKER, "sync_binlog = 0"),
    "a was promoted with sync_binlog = 0": having(WEAKER, idle=False),
    "a was promoted with sql_mode": having(DIFFERENT, "sync_binlog"),
    "a was promoted without the last transaction of b": B_AHEAD,
    "no commit within 30 s": replace(having(WEAKER), unaided=BEFORE, commands=[Command(5, "force")]),
    "a was promoted, but the rehearsal said": replace(
        having(replace(CLOSED, name="b")), rehearsal=Rehearsal(successor="b")
    ),
}


@pytest.mark.parametrize("case", PASSES)
def test_a_correct_failover_passes(case: str) -> None:
    assert judge(PASSES[case]).violations == ()


@pytest.mark.parametrize("text", VIOLATIONS)
def test_a_wrong_failover_fails(text: str) -> None:
    verdict = judge(VIOLATIONS[text])
    assert any(one.text.startswith(text) for one in verdict.violations), verdict


def test_a_closed_replica_that_is_ahead_justifies_a_refusal_only_if_it_is_not_eligible() -> None:
    ahead = replace(having(replace(CLOSED, name="c")), unaided=BEFORE | {"c": replace(OF_M, received=1)})
    assert expect(ahead).duty is Duty.FAIL_OVER
    banned = replace(ahead.scenario, replicas=ONLY_A)
    assert expect(replace(ahead, scenario=banned)).duty is Duty.MAY_REFUSE


def test_the_rules_apply_to_managed_clusters() -> None:
    seen = replace(having(DIFFERENT, policy="lossless.block"), after=AFTER | {"m": OF_A})
    seen.writes = [Write("a", 2, 6, 6.1)]
    assert [one.rule for one in judge_managed(seen, during="a", reported=set()).violations] == ["fitness"]


def taking_over(odd: OddReplica, text: str = "", *, is_refused: bool = False) -> OperationEvidence:
    seen = takeover.CLEAN
    seen = replace(seen, scenario=replace(seen.scenario, surroundings=Surroundings(odd=odd)))
    if not is_refused:
        return replace(seen, reply=Reply(True, "done", "a", text))
    refusal, commits = takeover.REFUSAL, [(0, "m"), (0.5, "m")]
    return replace(seen, dry_run=refusal, reply=refusal, after=seen.before, commits=commits)


@pytest.mark.parametrize(
    ("seen", "text"),
    [
        (taking_over(CLOSED, is_refused=True), ""),
        (taking_over(WEAKER, "a has sync_binlog = 0"), ""),
        (taking_over(CLOSED), "the takeover to a was not refused"),
        (replace(taking_over(CLOSED, is_refused=True), after=takeover.AFTER), "the refusal changed"),
        (taking_over(WEAKER, is_refused=True), "a possible takeover was refused"),
        (taking_over(DIFFERENT, is_refused=True), "a possible takeover was refused"),
        (taking_over(DIFFERENT), "a was promoted with sql_mode"),
    ],
)
def test_a_takeover_to_an_odd_replica(seen: OperationEvidence, text: str) -> None:
    violations = judge_operation(seen).violations
    assert any(text in one.text for one in violations) if text else violations == ()


@pytest.mark.parametrize(
    ("seen", "text"),
    [
        (Monitoring(undiscovered=["b"]), "b was not discovered"),
        (Monitoring(strangers=["cdc:3306"]), "cdc:3306 is listed"),
        (Monitoring(open_transactions=["m"]), "a transaction stays open on m"),
        (Monitoring(is_ddl_blocked=True), "ALTER TABLE is blocked"),
    ],
)
def test_harmful_monitoring_fails_a_trial(seen: Monitoring, text: str) -> None:
    passed = Verdict(Outcome.DONE, "")
    assert with_monitoring(passed, Monitoring()) == passed
    verdict = with_monitoring(passed, seen)
    assert not verdict.passed
    assert verdict.violations[0].text.startswith(text)
