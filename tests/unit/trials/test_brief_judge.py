"""The judge of brief trials catches each violation, and its generator covers each kind of scenario."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.trials.brief.judge import BriefEvidence, Period, judge_brief, timing_summary
from tests.trials.brief.scenario import BriefFault, BriefScenario, Kind, brief_scenario_of
from tests.trials.evidence import Command, Recovery, State, Write
from tests.trials.verdict import Outcome

RESET = BriefFault(Kind.RESET, ("a", "b"), 3, ("m",))
SCENARIO = BriefScenario(name="test", flavour="mysql", faults=(RESET,))
SUCCESSOR_DIES = replace(
    SCENARIO, faults=(BriefFault(Kind.CRASH, ("m",), 9), BriefFault(Kind.CRASH, ("a",), 3))
)
MASTER = State(writable=True, lossless=True)
REPLICA = State(source="m", io_running=True, sql_running=True)
SERVERS = {"m": MASTER, "a": REPLICA, "b": REPLICA}
ACCEPT_LOSS = Command(0, "orchestray -c force-master-failover -i m --accept-loss")


def commits(began: int, ended: int, server: str = "m") -> list[Write]:
    return [Write(server, tick, tick / 10, tick / 10 + 0.01) for tick in range(10 * began, 10 * ended)]


def evidence(**changes) -> BriefEvidence:
    """Return a passing trial whose fault ends at time 0, with these changes."""
    passing = BriefEvidence(
        scenario=SCENARIO,
        in_effect=[(RESET, Period(-3, 0))],
        watched_until=30,
        crowd=commits(-5, -3) + commits(2, 30),
        after=SERVERS,
        max_connections={"m": (151, 151)},
    )
    return replace(passing, **changes)


def test_the_time_to_writes_is_reported() -> None:
    verdicts = [judge_brief(evidence(crowd=commits(began, 30))) for began in (1, 2, 9)]

    assert {verdict.outcome for verdict in verdicts} == {Outcome.RESUMED}
    assert "median 2.0 s, maximum 9.0 s" in next(timing_summary(verdicts))


VIOLATIONS = {
    "no commit in the 30 s": {"crowd": [], "local_writes": commits(1, 30)},
    "resumed only 11.0 s": {"crowd": commits(11, 30)},
    "commits stopped again": {"crowd": commits(1, 20)},
    "resumed for good only 15.0 s": {"crowd": commits(1, 9) + commits(15, 30)},
    "only 5 of 55 clients": {"crowd": commits(1, 30)[::10] + [Write("", 0, 3, None)] * 50},
    "no listed limit applies": {"commands": [Command(1, "orchestray -c restart-replica -i a")]},
    "lacks 1 acknowledged writes": {"missing": [7]},
    "in overlapping periods": {"local_writes": commits(5, 6, "a")},
    "m and a stay writable": {"after": SERVERS | {"a": replace(REPLICA, writable=True)}},
    "that no replica could receive": {"local_writes": commits(-2, -1)},
    "a does not replicate": {"after": SERVERS | {"a": replace(REPLICA, io_running=False)}},
    "is not lossless": {"after": SERVERS | {"m": State(writable=True)}},
    "b differs from the master": {"differing": {"b": "1 rows missing, 0 extra"}},
    "max_connections is 161 on m": {"max_connections": {"m": (151, 161)}},
    "error 1129": {"blocked": [("m", "the clients")]},
}


@pytest.mark.parametrize("text", VIOLATIONS)
def test_a_violation_is_caught(text: str) -> None:
    (violation,) = judge_brief(evidence(**VIOLATIONS[text])).violations

    assert text in violation.text


def test_a_backlog_or_a_copy_is_reported_and_does_not_count() -> None:
    verdict = judge_brief(evidence(crowd=commits(14, 30), excused=[Period(1, 13)]))

    assert verdict.passed
    assert str(verdict.resumption) == "writes after 2.0 s, plus 12.0 s for a backlog or a copy"


def test_a_late_reply_of_the_old_master_is_no_second_writer() -> None:
    late = Write("m", 0, -3, 5)

    assert judge_brief(evidence(crowd=commits(2, 30, "a"), local_writes=[late])).passed


@pytest.mark.parametrize(("last_replica", "passes"), [("continue", True), ("block", False)])
def test_a_listed_limit_may_lose_writes_only_on_request_under_continue(
    last_replica: str, passes: bool
) -> None:
    scenario = replace(SUCCESSOR_DIES, last_replica=last_replica)
    limited = evidence(
        scenario=scenario, recoveries=[Recovery(failed="m", successor="a")], commands=[ACCEPT_LOSS]
    )

    assert judge_brief(limited).outcome is Outcome.LISTED_LIMIT
    assert not judge_brief(replace(limited, crowd=[])).passed
    assert judge_brief(replace(limited, missing=[7])).passed is passes


def test_seeds_cover_each_cluster_crowd_and_fault() -> None:
    scenarios = [brief_scenario_of(seed) for seed in range(300)]
    faults = [fault for scenario in scenarios for fault in scenario.faults]
    sites = {(s.flavour, s.replicas, s.last_replica, s.rate, s.route) for s in scenarios}

    assert len(sites) == 2 * 3 * 2 * 2
    assert {fault.kind for fault in faults} == set(Kind)
    assert all(fault.seconds is None or 1 <= fault.seconds <= 40 for fault in faults)
    assert any(scenario.restarts_node for scenario in scenarios)
    assert scenarios[17] == brief_scenario_of(17)
