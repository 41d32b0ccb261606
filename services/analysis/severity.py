"""Assigns a severity to each finding."""

from __future__ import annotations

from collections.abc import Collection
from enum import IntEnum

from services.analysis.codes import AnalysisCode

__all__ = ["Severity", "severity_of"]


class Severity(IntEnum):
    INFO = 0  # advice, or a transient suspicion
    WARNING = 1  # a setting endangers writes or the next failover
    ERROR = 2  # a server or its replication has failed
    CRITICAL = 3  # a master is dead


_DEAD_MASTER_CODES = frozenset(
    {
        AnalysisCode.DEAD_MASTER,
        AnalysisCode.DEAD_MASTER_AND_REPLICAS,
        AnalysisCode.DEAD_MASTER_AND_SOME_REPLICAS,
        AnalysisCode.DEAD_MASTER_WITHOUT_REPLICAS,
        AnalysisCode.DEAD_CO_MASTER,
        AnalysisCode.DEAD_CO_MASTER_AND_SOME_REPLICAS,
    }
)


_NON_FAILURES = frozenset({AnalysisCode.NO_PROBLEM, AnalysisCode.LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS})
_SERIOUS_WARNINGS = frozenset(
    {
        AnalysisCode.WRITABLE_REPLICA,
        AnalysisCode.MISSING_PRIVILEGES,
        AnalysisCode.NO_WRITEABLE_MASTER,
        AnalysisCode.COMMITS_BLOCKED,
        AnalysisCode.CLOSED_MASTER,
        AnalysisCode.MASTER_LOST_DATA,
        AnalysisCode.LEFTOVER_CHANNEL,
        AnalysisCode.UNPROTECTED_MASTER,
        AnalysisCode.DURABILITY_POLICY_NOT_MET,
        AnalysisCode.APPLIER_BLOCKED,
        AnalysisCode.ACKNOWLEDGER_STOPPED,
        AnalysisCode.EVENTS_ON_REPLICA,
        AnalysisCode.DUPLICATE_SERVER_ID,
        AnalysisCode.EXTERNAL_SOURCE,
        AnalysisCode.GROUP_QUORUM_LOST,
        AnalysisCode.GROUP_MEMBER_OFFLINE,
    }
)


def severity_of(code: AnalysisCode, structure: Collection[AnalysisCode]) -> Severity:
    if code not in _NON_FAILURES:
        return Severity.CRITICAL if code in _DEAD_MASTER_CODES else Severity.ERROR
    return Severity.INFO if _SERIOUS_WARNINGS.isdisjoint(structure) else Severity.WARNING
