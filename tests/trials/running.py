"""Runs trials from a test, in a process of their own, because it moves into another network namespace."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import asdict
from pathlib import Path

import pytest
from pydantic import TypeAdapter

from tests.support.hosts.namespaces import why_no_namespaces
from tests.trials.brief.scenario import BriefScenario
from tests.trials.scenario import Scenario
from tests.trials.sites.scenario import SiteScenario
from tests.trials.verdict import TrialVerdict
from tests.trials.walks.walk import Walk

ROOT = Path(__file__).parents[2]
_RUN_SECONDS = 860  # within the timeout of a test


def run_trials(
    scenarios: Iterable[Scenario | Walk | BriefScenario | SiteScenario], folder: Path, *options: str
) -> dict[str, TrialVerdict]:
    """Run the trials and return their verdicts by name. ``options`` are those of ``scripts/trials``."""
    if reason := why_no_namespaces():
        pytest.skip(reason)
    files = {folder / f"{scenario.name}.json": scenario for scenario in scenarios}
    for file, scenario in files.items():
        file.write_text(json.dumps(asdict(scenario)))
    command = [sys.executable, "-m", "tests.trials", *files, "--logs", folder, *options]
    done = subprocess.run(command, cwd=ROOT, timeout=_RUN_SECONDS, check=False)
    verdicts = TypeAdapter(dict[str, TrialVerdict]).validate_json((folder / "verdicts.json").read_bytes())
    for log in folder.glob("*/walk.log"):  # kept for failed walks, which may not fail again
        sys.stdout.write(log.read_text()[-12_000:])
    assert (done.returncode == 0) == all(verdict.passed for verdict in verdicts.values())
    return verdicts
