"""The judge fails a node that does not recover, and one that promotes while the old master still commits."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.trials.running import ROOT, run_trials
from tests.trials.scenario import Fault, Replica, Scenario

pytestmark = [
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.usefixtures("mariadbd"),
]


def on_both_flavours(fault: Fault, victim: str = "") -> list[Scenario]:
    replicas = tuple(map(Replica, "abc"))
    return [
        Scenario(
            name=flavour,
            flavour=flavour,
            durability="lossless",
            replicas=replicas,
            fault=fault,
            victim=victim,
        )
        for flavour in ("mysql", "mariadb")
    ]


def test_judge_reports_a_liveness_violation_if_recovery_is_disabled(tmp_path: Path) -> None:
    verdicts = run_trials(on_both_flavours(Fault.KILL), tmp_path, "--set=RecoverMasterClusterFilters=[]")
    for verdict in verdicts.values():
        assert "liveness" in {violation.rule for violation in verdict.violations}, verdict


def test_judge_reports_lost_writes_if_the_acknowledged_writes_check_is_removed(tmp_path: Path) -> None:
    mutant = tmp_path / "mutant"
    for package in ("actors", "api", "orchestray", "services"):
        shutil.copytree(ROOT / package, mutant / package)
    refusals = mutant / "services/planning/failover/refusals.py"
    source = refusals.read_text()
    assert "\ndef check_acknowledged_writes(" in source
    removed = "check_acknowledged_writes = lambda *_, **__: ''"
    refusals.write_text(f"{source}\n{removed}\n")

    verdicts = run_trials(on_both_flavours(Fault.ISOLATED_WITH_VICTIM, "c"), tmp_path, f"--checkout={mutant}")

    for verdict in verdicts.values():
        unsafe = " ".join(violation.text for violation in verdict.violations if violation.rule == "safety")
        assert "overlapping periods" in unsafe, verdict
        assert "lacks" in unsafe, verdict
