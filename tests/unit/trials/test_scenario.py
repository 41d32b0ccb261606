"""The seeds cover what the trials promise, and the judge is independent of the code that it judges."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import asdict

from pydantic import TypeAdapter

from tests.trials.running import ROOT
from tests.trials.scenario import MASTER, Change, Condition, Fault, Scenario, scenario_of

SCENARIOS = [scenario_of(seed) for seed in range(1, 201)]


def test_200_seeds_cover_every_kind_on_both_flavours() -> None:
    for flavour in ("mysql", "mariadb"):
        drawn = [one for one in SCENARIOS if one.flavour == flavour]
        assert {one.fault for one in drawn} == set(Fault)
        assert {replica.condition for one in drawn for replica in one.replicas} == set(Condition)
        assert len({(event.change, event.late) for one in drawn for event in one.history}) == 2 * len(Change)
        assert {len(one.names) for one in drawn} == {2, 3, 4, 5, 6}
        assert {one.names.index("a") < one.names.index(MASTER) for one in drawn if one.co_master} == {
            True,
            False,
        }
        assert len({one.second.kind for one in drawn if one.second}) == 3
        for field in ("durability", "direction", "in_flight"):
            assert len({getattr(one, field) for one in drawn}) == 3


def test_a_scenario_replays_from_its_seed_and_from_its_file() -> None:
    adapter = TypeAdapter(Scenario)
    for one in SCENARIOS:
        assert scenario_of(int(one.name)) == adapter.validate_json(json.dumps(asdict(one))) == one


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
