"""How serious a finding is."""

from __future__ import annotations

from collections.abc import Collection
from enum import IntEnum

from services.analysis.codes import AnalysisCode

__all__ = ["Severity", "severity_of"]


class Severity(IntEnum):
    INFO = 0  # advice, or a suspicion that passes in a moment
    WARNING = 1  # a setting endangers writes or the next failover
    ERROR = 2  # a server or its replication has failed
    CRITICAL = 3  # a master is dead


_DEAD = frozenset(
    {
        AnalysisCode.DEAD_MASTER,
        AnalysisCode.DEAD_MASTER_AND_REPLICAS,
        AnalysisCode.DEAD_MASTER_AND_SOME_REPLICAS,
        AnalysisCode.DEAD_MASTER_WITHOUT_REPLICAS,
        AnalysisCode.DEAD_CO_MASTER,
        AnalysisCode.DEAD_CO_MASTER_AND_SOME_REPLICAS,
    }
)


_PASSING = frozenset({AnalysisCode.NO_PROBLEM, AnalysisCode.LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS})
_ENDANGERING = frozenset(
    {
        AnalysisCode.WRITABLE_REPLICA,
        AnalysisCode.MISSING_PRIVILEGES,
        AnalysisCode.NO_WRITEABLE_MASTER,
        AnalysisCode.COMMITS_BLOCKED,
        AnalysisCode.MASTER_LOST_DATA,
        AnalysisCode.UNPROTECTED_MASTER,
        AnalysisCode.DURABILITY_POLICY_NOT_MET,
        AnalysisCode.APPLIER_BLOCKED,
        AnalysisCode.EVENTS_ON_REPLICA,
    }
)


def severity_of(code: AnalysisCode, structure: Collection[AnalysisCode]) -> Severity:
    if code not in _PASSING:
        return Severity.CRITICAL if code in _DEAD else Severity.ERROR
    return Severity.INFO if _ENDANGERING.isdisjoint(structure) else Severity.WARNING
