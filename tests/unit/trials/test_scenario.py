"""The seeds cover every kind of scenario, and the judge is independent of the code that it judges."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import asdict

from pydantic import TypeAdapter

from tests.trials.running import ROOT
from tests.trials.scenario import MASTER, NOT_SIMULATED, Change, Condition, Fault, Scenario, scenario_of

SCENARIOS = [scenario_of(seed) for seed in range(1, 201)]


def test_200_seeds_cover_every_fault_condition_and_history_on_both_flavours() -> None:
    for flavour in ("mysql", "mariadb"):
        drawn = [scenario for scenario in SCENARIOS if scenario.flavour == flavour]
        assert {scenario.fault for scenario in drawn} == set(Fault)
        assert {replica.condition for scenario in drawn for replica in scenario.replicas} == set(
            Condition
        ) - NOT_SIMULATED
        assert len(
            {(event.change, event.late) for scenario in drawn for event in scenario.history}
        ) == 2 * len(Change)
        assert {len(scenario.names) for scenario in drawn} == {2, 3, 4, 5, 6}
        assert {
            scenario.names.index("a") < scenario.names.index(MASTER)
            for scenario in drawn
            if scenario.co_master
        } == {
            True,
            False,
        }
        assert len({scenario.second.kind for scenario in drawn if scenario.second}) == 3
        for field in ("durability", "direction", "in_flight"):
            assert len({getattr(scenario, field) for scenario in drawn}) == 3


def test_a_scenario_replays_from_its_seed_and_from_its_file() -> None:
    adapter = TypeAdapter(Scenario)
    for scenario in SCENARIOS:
        assert (
            scenario_of(int(scenario.name)) == adapter.validate_json(json.dumps(asdict(scenario))) == scenario
        )


def test_the_judge_imports_no_decision_code() -> None:
    script = "import sys, tests.trials.__main__; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", script], cwd=ROOT, text=True, timeout=60).split()
    forbidden = (
        "services.analysis",
        "services.planning",
        "services.recovery",
        "services.changes",
        "actors",
        "api",
    )
    assert "tests.trials.verdict" in modules
    assert [name for name in modules if name.startswith(forbidden)] == []
