"""Hand-written brief trials: after a fault under a crowd of clients, writes must resume within 10 s."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.support.backends.haproxy import why_no_haproxy
from tests.trials.brief.scenario import BriefFault, BriefScenario, Kind
from tests.trials.running import run_trials
from tests.trials.scenario import MASTER, NODE
from tests.trials.verdict import Outcome

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.usefixtures("mariadbd")]

REPLICAS = ("a", "b")
scenario = partial(BriefScenario, flavour="mysql")

THREE_SECOND_RESET = scenario(name="reset", faults=(BriefFault(Kind.RESET, REPLICAS, 3, (MASTER,)),))
LONGER_CASES = (
    scenario(name="dropped-packets", faults=(BriefFault(Kind.DROP, REPLICAS, 30, (MASTER,)),)),
    scenario(
        name="full-master", faults=(BriefFault(Kind.NAME, REPLICAS, 6, (MASTER,)),), rate=200, route="haproxy"
    ),
    scenario(
        name="node-restarts-while-the-master-is-full",
        faults=(BriefFault(Kind.RESET, REPLICAS, 8, (MASTER,)), BriefFault(Kind.CRASH, (NODE,), 1, at=4)),
        rate=200,
    ),
    scenario(
        name="successor-fills",
        faults=(BriefFault(Kind.RESET, REPLICAS, 10, REPLICAS), BriefFault(Kind.CRASH, (MASTER,), None)),
        rate=200,
    ),
    scenario(
        name="deposed-master-fills",
        faults=(BriefFault(Kind.RESET, REPLICAS, 8, (MASTER,)), BriefFault(Kind.FREEZE, (MASTER,), 8, at=3)),
        rate=200,
    ),
    scenario(
        name="pair-with-block", replicas=("a",), faults=(BriefFault(Kind.CRASH, (MASTER,), 8),), rate=200
    ),
    scenario(
        name="old-master-awaits-its-successor",
        replicas=("a",),
        faults=(BriefFault(Kind.CRASH, (MASTER,), 5.5), BriefFault(Kind.RESTART, ("a",), 18.7, at=3.5)),
    ),
)


def _assert_writes_resume_on_both_flavours(case: BriefScenario, folder: Path, *options: str) -> None:
    cases = [replace(case, name=flavour, flavour=flavour) for flavour in ("mysql", "mariadb")]

    verdicts = run_trials(cases, folder, "--brief", *options)

    assert {
        name: verdict for name, verdict in verdicts.items() if verdict.outcome is not Outcome.RESUMED
    } == {}


@pytest.mark.essential
def test_writes_resume_after_the_replicas_were_reset_for_three_seconds(tmp_path: Path) -> None:
    _assert_writes_resume_on_both_flavours(THREE_SECOND_RESET, tmp_path)


def test_writes_resume_when_a_replica_returns_after_its_polls_have_backed_off(tmp_path: Path) -> None:
    """By default, the polls back off as far only after the minutes that a reboot takes."""
    case = scenario(name="reboot", replicas=("a",), faults=(BriefFault(Kind.RESTART, ("a",), 12),), rate=200)
    _assert_writes_resume_on_both_flavours(case, tmp_path, "--set=DeadInstancePollSecondsMultiplyFactor=20")


@pytest.mark.parametrize("case", LONGER_CASES, ids=lambda case: case.name)
def test_writes_resume_after_a_brief_fault(case: BriefScenario, tmp_path: Path) -> None:
    if case.route == "haproxy" and (reason := why_no_haproxy()):
        pytest.skip(reason)
    _assert_writes_resume_on_both_flavours(case, tmp_path)
