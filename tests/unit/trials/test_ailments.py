"""The seeds cover every ailment, and an outage that the outlook did not announce fails a trial."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.trials.ailments import AILMENTS, has_to_acknowledge, with_ailments
from tests.trials.evidence import Command, Evidence, Rehearsal
from tests.trials.managed import as_managed, judge_managed, must_commit
from tests.trials.operations import with_operation
from tests.trials.oracle import Duty, expect
from tests.trials.scenario import (
    DEATHS,
    ONLY_RECEIVING,
    Condition,
    Fault,
    Replica,
    Scenario,
    SecondFailure,
    scenario_of,
)
from tests.trials.verdict import TrialVerdict, judge
from tests.unit.trials.failover_evidence import (
    AFTER,
    BEFORE,
    FAILOVER,
    PROMOTION,
    REPLICA_OF_A,
    REPLICA_OF_M,
    WRITABLE,
    scenario,
)

FAILOVERS = [scenario_of(seed) for seed in range(1, 601)]
KINDS = {
    "failovers": FAILOVERS,
    "managed": list(map(as_managed, FAILOVERS)),
    "operations": list(map(with_operation, FAILOVERS)),
}
STALLS = sorted(ONLY_RECEIVING)
WARNINGS = [
    Rehearsal(successor="a", will_hang=True),
    Rehearsal(successor="a", needs_human=True),
    Rehearsal(successor=""),
]
STOPPED = replace(REPLICA_OF_A, sql_running=False)


def ailing_replicas(plain: Scenario, drawn: Scenario) -> list[Replica]:
    return [replica for replica in drawn.replicas if replica not in plain.replicas]


@pytest.mark.parametrize("kind", KINDS)
def test_ailments_change_only_the_account_and_one_healthy_replica(kind: str) -> None:
    for plain in KINDS[kind]:
        drawn = with_ailments(plain)
        assert replace(drawn, replicas=plain.replicas, privileged=False) == plain
        conditions = [plain.condition_of(replica.name) for replica in ailing_replicas(plain, drawn)]
        assert conditions in ([], [Condition.HEALTHY])


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
@pytest.mark.parametrize("kind", KINDS)
def test_600_seeds_cover_every_ailment(kind: str, flavour: str) -> None:
    pairs = [(plain, with_ailments(plain)) for plain in KINDS[kind] if plain.flavour == flavour]
    ailing = [(drawn, replica) for plain, drawn in pairs for replica in ailing_replicas(plain, drawn)]
    assert {replica.condition for _, replica in ailing} == set(AILMENTS)
    assert {drawn.privileged for _, drawn in pairs} == {False, flavour == "mariadb"}
    assert {
        replica.condition
        for drawn, replica in ailing
        if has_to_acknowledge(drawn, replica) and (drawn.operation or drawn.fault in DEATHS)
    } == ONLY_RECEIVING


def hang(b: Condition, a: Condition = Condition.HEALTHY, **changes: Any) -> Evidence:
    """Return a trial in which only b is left to acknowledge, and a commits only after a command."""
    after = {"a": WRITABLE, "b": STOPPED}
    return replace(
        FAILOVER,
        scenario=replace(scenario(), replicas=(Replica("a", a), Replica("b", b)), **changes),
        before={name: BEFORE[name] for name in "mab"},
        unaided=after,
        after=after,
        recoveries=[replace(PROMOTION, successful=False)],
        commands=[Command(5, "orchestray -c disable-semi-sync-master -i a")],
    )


def texts(verdict: TrialVerdict) -> str:
    return "; ".join(violation.text for violation in verdict.violations)


@pytest.mark.parametrize("condition", STALLS)
def test_no_warning_excuses_a_hang_if_a_replica_that_does_not_apply_can_acknowledge(
    condition: Condition,
) -> None:
    assert "no commit within" in texts(judge(replace(hang(condition), rehearsal=WARNINGS[0])))
    assert must_commit(replace(hang(condition, policy="lossless.block"), rehearsal=WARNINGS[0]))


@pytest.mark.parametrize("warning", WARNINGS)
@pytest.mark.parametrize(
    "conditions", [(Condition.DELAYED, Condition.HEALTHY), (Condition.SQL_STOPPED, Condition.PURGED)]
)
def test_any_other_hang_is_excused_only_if_the_outlook_announced_it(
    conditions: tuple[Condition, Condition], warning: Rehearsal
) -> None:
    unmanaged, managed = hang(*conditions), hang(*conditions, policy="lossless.block")
    assert "the outlook promised writes" in texts(judge(unmanaged))
    assert must_commit(managed)
    assert expect(replace(unmanaged, rehearsal=warning)).duty is Duty.PROMOTE
    assert not must_commit(replace(managed, rehearsal=warning))


def test_a_refusal_is_excused_only_if_the_outlook_announced_it() -> None:
    refused = replace(hang(Condition.MUST_NOT, Condition.MUST_NOT), unaided=BEFORE)
    assert expect(refused).duty is Duty.FAIL_OVER
    assert expect(replace(refused, rehearsal=Rehearsal(successor=""))).duty is Duty.MAY_REFUSE


def test_the_outlook_need_not_foresee_a_second_failure_or_which_replica_is_ahead() -> None:
    second = hang(Condition.SQL_STOPPED, victim="b", second=SecondFailure("killed"))
    ahead = replace(hang(Condition.SQL_STOPPED), unaided=BEFORE | {"b": replace(REPLICA_OF_M, received=1)})
    assert expect(second).duty is expect(ahead).duty is Duty.MAY_REFUSE


def test_a_replica_that_does_not_apply_must_replace_a_lost_one_if_the_node_reaches_the_master() -> None:
    def after(fault: Fault) -> Evidence:
        lost = hang(
            Condition.HEALTHY, Condition.SQL_STOPPED, policy="lossless.block", fault=fault, victim="b"
        )
        return replace(lost, unaided=BEFORE)

    assert must_commit(after(Fault.VICTIM_KILLED))
    assert not must_commit(after(Fault.CUT_FROM_NODE_AND_VICTIM))


def test_a_failover_must_replace_a_torn_relay_log_unless_it_has_the_only_copy() -> None:
    torn = replace(FAILOVER, scenario=scenario(Condition.RELAY_LOG_TORN))
    left = replace(STOPPED, source="m")
    assert judge(torn).passed
    assert judge(replace(torn, after=AFTER | {"c": replace(left, received=1)})).passed
    for state in (STOPPED, left):
        assert "torn relay log of c" in texts(judge(replace(torn, after=AFTER | {"c": state})))


def test_a_managed_cluster_must_replace_a_torn_relay_log() -> None:
    def verdict(**states: Any) -> TrialVerdict:
        torn = scenario(Condition.RELAY_LOG_TORN, policy="lossless.block")
        evidence = replace(FAILOVER, scenario=torn, after=AFTER | {"m": REPLICA_OF_A, **states})
        return judge_managed(evidence, during="a", reported=set("c"))

    assert verdict().passed
    assert "torn relay log of c" in texts(verdict(c=STOPPED))
