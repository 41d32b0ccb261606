"""The short form of ``scripts/chaos``: two minutes of random faults for each setup violate no rule."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.environment import SETUPS

MINUTES = 2
SEED = 20261128
_START_AND_END_SECONDS = 900

pytestmark = [pytest.mark.long, pytest.mark.timeout(MINUTES * 60 + _START_AND_END_SECONDS)]


@pytest.mark.parametrize("setup", SETUPS)
def test_random_faults_violate_no_rule(setup: str, tmp_path: Path) -> None:
    """The run needs its own process, because it moves into its own network namespace."""
    report = tmp_path / "report.json"
    command = [sys.executable, "-m", "tests.chaos", "--minutes", str(MINUTES), "--seed", str(SEED)]
    with subprocess.Popen(
        [*command, "--setup", setup, "--json", str(report)],
        cwd=Path(__file__).parents[2],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            output, _ = process.communicate(timeout=MINUTES * 60 + _START_AND_END_SECONDS - 60)
        finally:
            process.terminate()  # on SIGTERM, the run stops the processes that it started
    print(output)
    assert process.returncode == 0, output
    found = json.loads(report.read_text())
    assert found["violations"] == []
    assert found["faults_total"] > 0
    assert found["registrations"]["acknowledged"] > 0
    assert found["writes_acknowledged"] > 0


@pytest.mark.alone
def test_faults_of_ray_workers_violate_no_rule() -> None:
    command = [
        sys.executable,
        "-m",
        "tests.chaos",
        "--setup",
        "workers",
        "--minutes",
        "1",
        "--seed",
        str(SEED),
    ]
    subprocess.run(command, cwd=Path(__file__).parents[2], timeout=_START_AND_END_SECONDS, check=True)
