"""Hand-written site trials: what ``show`` prints repairs a cluster that lacks the recommended setup."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.trials.running import run_trials
from tests.trials.sites.scenario import Mishap, SiteScenario
from tests.trials.verdict import Outcome

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.usefixtures("mariadbd")]

scenario = partial(SiteScenario, flavour="mysql")
ON_BOTH_FLAVOURS = (
    scenario(name="power-loss", mishap=Mishap.POWER_LOSS, durability="timeout"),
    scenario(name="replica-reboots", mishap=Mishap.REPLICA_REBOOTS, durability="timeout"),
    scenario(name="filtered", mishap=Mishap.MASTER_CRASHES, ignores_system_schema=True),
)


def test_the_remedies_repair_an_ordinary_site(tmp_path: Path) -> None:
    cases = [scenario(name="dump", mishap=Mishap.DUMP_LOADED), *ON_BOTH_FLAVOURS]
    cases += [replace(case, name=f"{case.name}-mariadb", flavour="mariadb") for case in ON_BOTH_FLAVOURS]

    verdicts = run_trials(cases, tmp_path, "--sites", "--jobs", "4")

    assert {
        name: verdict for name, verdict in verdicts.items() if verdict.outcome is not Outcome.REPAIRED
    } == {}
