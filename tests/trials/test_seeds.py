"""Runs fixed trials and walks on real servers. They cover both flavours and each kind of required outcome."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.trials.regression_scenarios import (
    FAILOVERS_WITH_READERS,
    HANGING_WRITES,
    MANAGED,
    OPERATIONS,
    WITH_AILMENTS,
)
from tests.trials.running import run_trials
from tests.trials.scenario import Scenario, scenario_of
from tests.trials.surroundings import with_surroundings
from tests.trials.verdict import Outcome
from tests.trials.walks.notation import read_walks

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.usefixtures("mariadbd")]

SEEDS = (20, 25, 6, 9, 33, 22, 16, 28, 31, 34)  # the slowest first
WALKS_FILE = Path(__file__).parent / "walks" / "frozen_walks.ini"
SEEDS_WITH_SURROUNDINGS = {  # by option of scripts/trials
    "": (253, 315, 35, 5, 213, 45, 4, 52),
    "--operations": (5, 7, 50, 59, 143),
    "--managed": (213, 4, 5, 37),
}
REGRESSIONS_WITH_SURROUNDINGS = {"": FAILOVERS_WITH_READERS, "--operations": OPERATIONS, "--managed": ()}


def test_planned_operation_trials_pass(tmp_path: Path) -> None:
    verdicts = run_trials(map(scenario_of, (*range(1, 12), 32, 46, 53, 61, 81)), tmp_path, "--operations")

    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}
    assert {verdict.outcome for verdict in verdicts.values()} == {Outcome.DONE, Outcome.DECLINED}


def test_managed_cluster_trials_pass(tmp_path: Path) -> None:
    scenarios = [*map(scenario_of, (*range(1, 11), 30, 73, 85)), *MANAGED]

    verdicts = run_trials(scenarios, tmp_path, "--managed")

    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}


def test_a_failover_predicts_correctly_whether_writes_will_hang(tmp_path: Path) -> None:
    verdicts = run_trials(HANGING_WRITES, tmp_path)

    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}


@pytest.mark.parametrize("scenario", WITH_AILMENTS, ids=lambda scenario: scenario.name)
def test_an_application_keeps_writing_and_loses_nothing_despite_an_ailment(
    tmp_path: Path, scenario: Scenario
) -> None:
    (verdict,) = run_trials([scenario], tmp_path).values()

    assert verdict.outcome in (Outcome.HEALED, Outcome.DONE), verdict


def test_failover_trials_pass(tmp_path: Path) -> None:
    verdicts = run_trials(map(scenario_of, SEEDS), tmp_path)
    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}
    assert {verdict.outcome for verdict in verdicts.values()} >= {
        Outcome.FAILED_OVER,
        Outcome.REFUSED,
        Outcome.STAYED,
    }


@pytest.mark.parametrize("mode", SEEDS_WITH_SURROUNDINGS)
def test_trials_pass_with_unusual_server_settings_and_binlog_readers(tmp_path: Path, mode: str) -> None:
    scenarios = [with_surroundings(scenario_of(seed)) for seed in SEEDS_WITH_SURROUNDINGS[mode]]
    scenarios += REGRESSIONS_WITH_SURROUNDINGS[mode]

    verdicts = run_trials(scenarios, tmp_path, *mode.split())

    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}


def test_walks_of_faults_and_dba_actions_pass(tmp_path: Path) -> None:
    verdicts = run_trials(read_walks(WALKS_FILE), tmp_path, "--walk")

    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}
