"""Hand-written trials for faults that risk losing writes or leaving a cluster without a master."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from services.sandbox.binaries import Mysqld
from tests.trials.running import run_trials
from tests.trials.scenario import MASTER, Change, Condition, Event, Fault, Replica, Scenario, SecondFailure
from tests.trials.verdict import Outcome, TrialVerdict

pytestmark = [pytest.mark.long, pytest.mark.alone]

A, B, C = map(Replica, "abc")
lossless = partial(Scenario, flavour="mysql", durability="lossless")

CASES = {
    lossless(
        name="lossless-set-at-run-time",
        replicas=(A, B, C),
        history=(Event(Change.DURABILITY, before="timeout"),),
        fault=Fault.ISOLATED_WITH_VICTIM,
        victim="c",
    ): {Outcome.REFUSED},
    lossless(
        name="acknowledging-replica-restarts",
        replicas=(A, Replica("b", Condition.LAGGING)),
        relay_log_recovery=True,
        ahead="b",
        fault=Fault.KILL,
        victim="b",
        second=SecondFailure("restarts", together=True),
    ): {Outcome.REFUSED},
    lossless(
        name="replica-in-maintenance", replicas=(A, B, Replica("c", Condition.MAINTENANCE)), fault=Fault.KILL
    ): {Outcome.FAILED_OVER},
    lossless(
        name="master-restarts-read-only",
        replicas=(Replica("a", Condition.LAGGING), Replica("b", Condition.LAGGING)),
        ahead=MASTER,
        fault=Fault.RESTART_READ_ONLY,
        restart_in_recovery=True,
    ): {Outcome.FAILED_OVER, Outcome.OPTIONAL},
    lossless(
        name="two-servers", durability="timeout", replicas=(A,), fault=Fault.HOST_LOST, deadline_seconds=8
    ): {Outcome.FAILED_OVER},
    lossless(name="two-servers-lossless", replicas=(A,), fault=Fault.HOST_LOST): {Outcome.ASSISTED},
}


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def verdicts(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, mariadbd: Mysqld
) -> dict[str, TrialVerdict]:
    scenarios = [replace(scenario, flavour=request.param) for scenario in CASES]
    return run_trials(scenarios, tmp_path_factory.mktemp(request.param), "--jobs=3", "--keep")


@pytest.mark.essential_cases(
    "mysql-lossless-set-at-run-time",
    "mysql-acknowledging-replica-restarts",
    "mysql-replica-in-maintenance",
    "mysql-master-restarts-read-only",
    "mysql-two-servers-lossless",
)
@pytest.mark.parametrize("scenario", CASES, ids=lambda scenario: scenario.name)
def test_hand_written_scenario_has_the_expected_outcome(
    scenario: Scenario, verdicts: dict[str, TrialVerdict]
) -> None:
    assert verdicts[scenario.name].outcome in CASES[scenario], verdicts[scenario.name]
