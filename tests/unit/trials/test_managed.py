"""The judge of managed clusters passes a healed trial, and fails one that differs from it in one respect."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.trials.evidence import Evidence, State, Write
from tests.trials.managed import as_managed, judge_managed, left_to_dba
from tests.trials.scenario import Condition, Fault, scenario_of
from tests.trials.verdict import Outcome, Verdict
from tests.unit.trials.test_verdict import AFTER, BEFORE, FAILOVER, OF_A, OF_M, WRITABLE, WRITES, scenario

WHOLE = AFTER | {"m": OF_A}
OUT = replace(OF_M, io_running=False)


def trial(c: Condition = Condition.HEALTHY, *, after: Any = (), **changes: Any) -> Evidence:
    managed = scenario(c, policy="lossless.continue")
    return replace(FAILOVER, **{"scenario": managed, "after": WHOLE | dict(after), **changes})


def judged(seen: Evidence, reported: str = "mabc") -> Verdict:
    return judge_managed(seen, during="a", reported=set(reported))


DELAYED = {"before": BEFORE | {"c": replace(OF_M, delay=3600)}}
NEVER_LOSSLESS = BEFORE | {"m": State(writable=True)}
VIOLATIONS = [
    ("safety: the policy had not made m lossless", trial(before=NEVER_LOSSLESS)),
    (
        "safety: a and m acknowledged writes in overlapping",
        trial(before=NEVER_LOSSLESS, writes=[*WRITES, Write("m", 4, 7, 7.1)]),
    ),
    (
        "safety: a and m stay writable",
        trial(
            scenario=scenario(Condition.ERRANT, Fault.ISOLATED, policy="lossless.block"),
            after={"m": WRITABLE, "c": OUT},
        ),
    ),
    ("safety: a lacks 1 acknowledged", trial(missing=[1])),
    ("no harm: c was promoted despite must_not", trial(Condition.MUST_NOT, unaided={"c": WRITABLE})),
    ("no harm: the replication delay of c", trial(Condition.DELAYED, **DELAYED)),
    ("no harm: the stopped SQL thread of c", trial(Condition.SQL_STOPPED)),
    ("healing: a is not lossless again", trial(Condition.ERRANT, after={"a": State(writable=True)})),
    (
        "healing: no replica of a acknowledges",
        trial(after=dict.fromkeys("mbc", replace(OF_A, acknowledges=False))),
    ),
    ("healing: m has not returned", trial(Condition.ERRANT, after={"m": State()})),
    ("healing: b has not returned", trial(Condition.ERRANT, after={"b": OUT})),
    ("healing: c has not returned", trial(Condition.PURGED, after={"c": OUT})),
    ("healing: c has not returned", trial(Condition.DOWN, after={"c": OUT})),
    ("healing: m is not running", replace(trial(), after=AFTER)),
    ("healing: no server commits", trial(master="")),
]


def test_a_healed_cluster_passes() -> None:
    assert judged(trial()).outcome is Outcome.HEALED
    delayed = trial(Condition.DELAYED, after={"c": replace(OF_A, delay=3600)}, **DELAYED)
    assert judged(delayed).outcome is Outcome.HEALED


def test_a_server_that_needs_a_dba_must_have_a_finding() -> None:
    seen = trial(Condition.ERRANT, after={"c": replace(OF_A, io_running=False)})

    assert judged(seen, "c").outcome is Outcome.REPORTED
    assert [one.rule for one in judged(seen, "").violations] == ["healing"]


@pytest.mark.parametrize(("expected", "seen"), VIOLATIONS)
def test_violation(expected: str, seen: Evidence) -> None:
    found = [f"{one.rule}: {one.text}" for one in judged(seen).violations]
    assert any(text.startswith(expected) for text in found), found


def test_most_servers_of_the_seeds_must_return_even_after_a_failover() -> None:
    total = excused = 0
    for managed in map(as_managed, map(scenario_of, range(1, 201))):
        after = dict.fromkeys(managed.names, State()) | {"a": WRITABLE}
        excused += len(left_to_dba(replace(FAILOVER, scenario=managed, after=after)))
        total += len(managed.replicas)
    assert excused < 0.3 * total
