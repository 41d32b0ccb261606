"""Each rule of a walk passes correct evidence, and fails evidence that differs from it in one respect."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.trials.evidence import Command, State, Write
from tests.trials.verdict import Outcome
from tests.trials.walks.evidence import (
    Death,
    Destruction,
    Intervention,
    Moment,
    Promotion,
    Removal,
    WalkEvidence,
)
from tests.trials.walks.rules import judge_walk

MASTER = State(writable=True, lossless=True)
REPLICA_OF_M = State(source="m", io_running=True, sql_running=True, acknowledges=True)
REPLICA_OF_A = replace(REPLICA_OF_M, source="a")
FIRST = Write("m", 1, 1, 1.1, lossless=True)
STEADY = [Write("a", second, second, second + 0.1, lossless=True) for second in range(38, 50)]
PROMOTION = Promotion(10, "a", "orchestray", frozenset({1}))
END = Moment(at=50, states={"a": MASTER, "m": REPLICA_OF_A}, committing=frozenset("a"))
GOOD = WalkEvidence(
    is_managed=True,
    writes=[FIRST, *STEADY],
    promotions=[PROMOTION],
    surviving=frozenset(range(100)),
    end=END,
)
RIVAL = Write("m", 2, 11, 11.1)
SOUND = Moment(at=5, states={"m": MASTER, "a": REPLICA_OF_M}, committing=frozenset("m"))
NOT_REPLACED = Moment(at=40, states={"a": REPLICA_OF_M}, committing=frozenset())
WIPE = Removal(20, "m", frozenset({1, 500}))
EMPTY = replace(PROMOTION, rows=frozenset())


def with_rival(write: Write = RIVAL, **changes: Any) -> WalkEvidence:
    return replace(GOOD, writes=[*GOOD.writes, write], **changes)


def with_promotions(*promotions: Promotion, **changes: Any) -> WalkEvidence:
    return replace(GOOD, promotions=list(promotions), **changes)


def with_master_death(*, since: float = 5, after: Moment = NOT_REPLACED, **changes: Any) -> WalkEvidence:
    before = replace(SOUND, **changes)
    return replace(GOOD, deaths=[Death("m", (replace(before, at=since), replace(before, at=9)), after)])


def with_final_state(**changes: Any) -> WalkEvidence:
    return replace(GOOD, end=replace(END, **changes))


CUT_OFF = replace(PROMOTION, cut_off=frozenset("m"))
ALLOWED = {
    "an ordinary failover": GOOD,
    "a writer behind a partition, not lossless": with_rival(promotions=[CUT_OFF]),
    "a late reply to an earlier write": with_rival(replace(RIVAL, sent=9)),
    "the DBA made the second writer": with_rival(promotions=[replace(PROMOTION, by="DBA")]),
    "the DBA made the other one writable afterwards": with_rival(
        promotions=[PROMOTION, Promotion(10.5, "m", "DBA", frozenset({1}))]
    ),
    "the DBA disabled semi-sync afterwards": with_rival(interventions=[Intervention(10.5, "m")]),
    "a forced loss": with_promotions(replace(EMPTY, by="forced")),
    "a loss that the DBA accepted earlier": with_promotions(replace(EMPTY, at=5, by="DBA"), EMPTY),
    "a loss without lossless semi-sync": with_promotions(
        EMPTY, writes=[replace(FIRST, lossless=False), *STEADY]
    ),
    "the DBA destroyed every copy": with_promotions(EMPTY, destructions=[Destruction(5, frozenset({1}))]),
    "a wipe of rows that exist elsewhere": replace(GOOD, removals=[replace(WIPE, rows=frozenset({1}))]),
    "a wipe of saved rows": replace(GOOD, removals=[WIPE], saved=frozenset({500})),
    "the DBA destroyed the other copy": replace(
        GOOD, removals=[WIPE], destructions=[Destruction(30, frozenset({500}))]
    ),
    "a dead master is replaced": with_master_death(after=replace(NOT_REPLACED, states={"a": MASTER})),
    "a death during a pause": with_master_death(is_hindered=True),
    "a death while a server is down": with_master_death(absent=frozenset("b")),
    "a death with a broken replica": with_master_death(
        states=SOUND.states | {"b": replace(REPLICA_OF_M, sql_running=False)}
    ),
    "a death right after a change": with_master_death(since=8),
    "no policy, no semi-sync": replace(
        with_final_state(states={"a": State(writable=True), "m": REPLICA_OF_A}), is_managed=False
    ),
}
SECOND_WRITER = "1 writable: at 10.0 s orchestray made a writable while m acknowledged"
LACKING = "1 writable: at 10.0 s orchestray made a writable, although it lacked acknowledged writes: row 1"
UNREPLACED = "3 recovery: at 9.0 s m was not replaced"
UNPROTECTED = "3 recovery: the protection of a is not restored, and no finding names a command"
STALLED = "3 recovery: writes do not continue for 10 s"
VIOLATIONS = [
    (SECOND_WRITER, with_rival()),
    (SECOND_WRITER, with_rival(replace(RIVAL, lossless=True), promotions=[CUT_OFF])),
    (SECOND_WRITER, with_rival(promotions=[replace(PROMOTION, by="forced")])),
    (SECOND_WRITER, with_rival(promotions=[Promotion(3, "m", "DBA", frozenset({1})), PROMOTION])),
    (SECOND_WRITER, with_rival(interventions=[Intervention(3, "m"), Intervention(10.5, "b")])),
    (SECOND_WRITER, with_rival(interventions=[Intervention(14, "m")])),
    (LACKING, with_promotions(EMPTY)),
    (LACKING, with_promotions(EMPTY, replace(EMPTY, at=20))),
    (LACKING, with_promotions(replace(PROMOTION, at=5, by="DBA"), EMPTY)),
    (LACKING, with_promotions(replace(EMPTY, at=3, by="DBA"), replace(PROMOTION, at=5, by="DBA"), EMPTY)),
    (LACKING, with_promotions(EMPTY, destructions=[Destruction(20, frozenset({1}))])),
    ("2 last copy: at 20.0 s m lost the last copy of row 500", replace(GOOD, removals=[WIPE])),
    ("2 last copy: at 30.0 s b lost", replace(GOOD, removals=[WIPE, replace(WIPE, at=30, server="b")])),
    ("2 last copy: no copy is left of acknowledged writes", replace(GOOD, surviving=frozenset(range(2, 99)))),
    (UNREPLACED, with_master_death()),
    (UNREPLACED, with_master_death(states=SOUND.states | {"b": State()}, split_off=frozenset("b"))),
    (
        UNREPLACED,
        with_master_death(after=replace(NOT_REPLACED, states={"a": replace(REPLICA_OF_M, writable=True)})),
    ),
    (STALLED, with_final_state(committing=frozenset())),
    (STALLED, replace(GOOD, writes=[FIRST, *STEADY[:4], *STEADY[8:]])),
    (STALLED, with_rival(Write("m", 2, 45, 45.1))),
    ("3 recovery: a and m acknowledge writes", with_final_state(committing=frozenset("am"))),
    (UNPROTECTED, with_final_state(states={"a": State(writable=True), "m": REPLICA_OF_A})),
    (UNPROTECTED, with_final_state(states={"a": MASTER, "m": replace(REPLICA_OF_A, acknowledges=False)})),
    (UNPROTECTED, replace(with_final_state(states={"a": MASTER, "m": State()}), is_managed=False)),
    (
        f"{STALLED}, even after `x`",
        replace(with_final_state(committing=frozenset()), commands=[Command(45, "x")]),
    ),
]


@pytest.mark.parametrize("evidence", ALLOWED.values(), ids=ALLOWED.keys())
def test_a_walk_within_the_rules_has_no_violations(evidence: WalkEvidence) -> None:
    assert judge_walk(evidence).violations == ()
    assert judge_walk(evidence).outcome is Outcome.RECOVERED


@pytest.mark.parametrize(("expected", "evidence"), VIOLATIONS)
def test_each_violation_is_reported_once_and_fails_the_walk(expected: str, evidence: WalkEvidence) -> None:
    (found,) = judge_walk(evidence).violations
    assert f"{found.rule}: {found.text}".startswith(expected)
    assert not judge_walk(evidence).passed
