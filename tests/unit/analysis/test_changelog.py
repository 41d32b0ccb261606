"""The log of changes to each server's analysis. It is bounded, and omits servers that never had a problem."""

from __future__ import annotations

from services.analysis import AnalysisPolicy, ReplicationAnalysis, analyze
from services.analysis.changelog import AnalysisChangelog
from services.model.instance import CheckOutcome
from tests.unit.api.memory_node import NOW, R1, R2, M, fleet, master, replica, snapshot


def dead_master_findings() -> tuple[ReplicationAnalysis, ...]:
    """Return the findings for a dead master, without those for its replicas."""
    broken = {
        "receiver_state": fleet()[0].receiver_state,
        "last_io_error": "error connecting",
        "last_io_errno": 2003,
    }
    instances = [
        master(M, replicas=(R1, R2), last_check_outcome=CheckOutcome.REFUSED),
        replica(R1, M, **broken),
        replica(R2, M, **broken),
    ]
    return tuple(
        finding
        for finding in analyze(snapshot(instances), AnalysisPolicy(), NOW)
        if finding.analyzed_instance_key == M
    )


def test_each_change_is_logged_once_including_the_return_to_no_problem() -> None:
    log, code = AnalysisChangelog(), dead_master_findings()[0].analysis.value
    assert code.startswith("DeadMaster")
    log.note((), "1")
    log.note(dead_master_findings(), "2")
    log.note(dead_master_findings(), "3")
    log.note((), "4")
    log.note((), "5")
    log.note(dead_master_findings(), "6")
    assert log.lines() == ((M, (("2", code), ("4", "NoProblem"), ("6", code))),)


def test_the_changelog_keeps_only_the_newest_lines() -> None:
    log = AnalysisChangelog(lines=3, servers=1)
    for number in range(5):
        log.note(dead_master_findings(), f"{number} sick")
        log.note((), f"{number} well")
    ((_, lines),) = log.lines()
    assert [at for at, _ in lines] == ["3 well", "4 sick", "4 well"]
