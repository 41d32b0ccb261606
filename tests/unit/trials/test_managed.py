"""Tests ``judge_managed``: it accepts a fully repaired cluster, and reports each kind of violation."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.trials.evidence import Evidence, State, Write
from tests.trials.managed import as_managed, judge_managed, left_to_dba
from tests.trials.scenario import Condition, Fault, scenario_of
from tests.trials.verdict import Outcome, TrialVerdict
from tests.unit.trials.failover_evidence import (
    AFTER,
    BEFORE,
    FAILOVER,
    REPLICA_OF_A,
    REPLICA_OF_M,
    WRITABLE,
    WRITES,
    scenario,
)

ALL_REJOINED = AFTER | {"m": REPLICA_OF_A}
DISCONNECTED = replace(REPLICA_OF_M, io_running=False)


def managed_evidence(c: Condition = Condition.HEALTHY, *, after: Any = (), **changes: Any) -> Evidence:
    managed = scenario(c, policy="lossless.continue")
    return replace(FAILOVER, **{"scenario": managed, "after": ALL_REJOINED | dict(after), **changes})


def verdict_for(evidence: Evidence, reported: str = "mabc") -> TrialVerdict:
    return judge_managed(evidence, during="a", reported=set(reported))


DELAYED = {"before": BEFORE | {"c": replace(REPLICA_OF_M, delay=3600)}}
NEVER_LOSSLESS = BEFORE | {"m": State(writable=True)}
VIOLATIONS = [
    ("safety: the policy had not made m lossless", managed_evidence(before=NEVER_LOSSLESS)),
    (
        "safety: a and m acknowledged writes in overlapping",
        managed_evidence(before=NEVER_LOSSLESS, writes=[*WRITES, Write("m", 4, 7, 7.1)]),
    ),
    (
        "safety: a and m stay writable",
        managed_evidence(
            scenario=scenario(Condition.ERRANT, Fault.ISOLATED, policy="lossless.block"),
            after={"m": WRITABLE, "c": DISCONNECTED},
        ),
    ),
    ("safety: a lacks 1 acknowledged", managed_evidence(missing=[1])),
    (
        "no harm: c was promoted despite must_not",
        managed_evidence(Condition.MUST_NOT, unaided={"c": WRITABLE}),
    ),
    ("no harm: the replication delay of c", managed_evidence(Condition.DELAYED, **DELAYED)),
    ("no harm: the stopped SQL thread of c", managed_evidence(Condition.SQL_STOPPED)),
    (
        "healing: a is not lossless again",
        managed_evidence(Condition.ERRANT, after={"a": State(writable=True)}),
    ),
    (
        "healing: no replica of a acknowledges",
        managed_evidence(after=dict.fromkeys("mbc", replace(REPLICA_OF_A, acknowledges=False))),
    ),
    ("healing: m has not returned", managed_evidence(Condition.ERRANT, after={"m": State()})),
    ("healing: b has not returned", managed_evidence(Condition.ERRANT, after={"b": DISCONNECTED})),
    ("healing: c has not returned", managed_evidence(Condition.PURGED, after={"c": DISCONNECTED})),
    ("healing: c has not returned", managed_evidence(Condition.DOWN, after={"c": DISCONNECTED})),
    ("healing: m is not running", replace(managed_evidence(), after=AFTER)),
    ("healing: no server commits", managed_evidence(master="")),
]


def test_a_healed_cluster_passes() -> None:
    assert verdict_for(managed_evidence()).outcome is Outcome.HEALED
    delayed = managed_evidence(Condition.DELAYED, after={"c": replace(REPLICA_OF_A, delay=3600)}, **DELAYED)
    assert verdict_for(delayed).outcome is Outcome.HEALED


def test_a_server_that_needs_a_dba_must_have_a_finding() -> None:
    evidence = managed_evidence(Condition.ERRANT, after={"c": replace(REPLICA_OF_A, io_running=False)})

    assert verdict_for(evidence, "c").outcome is Outcome.REPORTED
    assert [violation.rule for violation in verdict_for(evidence, "").violations] == ["healing"]


@pytest.mark.parametrize(("expected", "evidence"), VIOLATIONS)
def test_each_violation_in_a_managed_trial_is_reported(expected: str, evidence: Evidence) -> None:
    found = [f"{violation.rule}: {violation.text}" for violation in verdict_for(evidence).violations]
    assert any(text.startswith(expected) for text in found), found


def test_fewer_than_30_percent_of_drawn_replicas_are_excused_from_rejoining() -> None:
    total = excused = 0
    for managed in map(as_managed, map(scenario_of, range(1, 201))):
        after = dict.fromkeys(managed.names, State()) | {"a": WRITABLE}
        excused += len(left_to_dba(replace(FAILOVER, scenario=managed, after=after)))
        total += len(managed.replicas)
    assert excused < 0.3 * total
