"""The cause and the fix of each structure finding that orchestrator reports as a bare code."""

from __future__ import annotations

from services.analysis.codes import AnalysisCode
from services.analysis.facts import Facts

__all__ = ["ADVICE", "advice_for"]

_FORMATS = (
    "the replicas of {key} differ in binlog_format, so some cannot replicate from others after a failover: "
    "run SET GLOBAL binlog_format = 'ROW' on each, and put it in the option files"
)
ADVICE = {
    AnalysisCode.NO_LOGGING_REPLICAS: (
        "no replica of {key} writes replicated transactions to a binary log, so none can be the source "
        "of the others: set log_bin and log_slave_updates in their option files, and restart them"
    ),
    AnalysisCode.NO_FAILOVER_SUPPORT: (
        "not all replicas of {key} are known to use GTID, so a failover can lose some: run "
        "`orchestray -c enable-gtid -i REPLICA` for each"
    ),
    AnalysisCode.STATEMENT_AND_MIXED_LOGGING_REPLICAS: _FORMATS,
    AnalysisCode.STATEMENT_AND_ROW_LOGGING_REPLICAS: _FORMATS,
    AnalysisCode.MIXED_AND_ROW_LOGGING_REPLICAS: _FORMATS,
    AnalysisCode.MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS: (
        "the replicas of {key} run different major versions, so a newer one is promoted only as a last "
        "resort: finish the upgrade"
    ),
    AnalysisCode.DIFFERENT_GTID_MODES: (
        "{key} and its replicas differ in gtid_mode: set it to ON everywhere (docs/versions.md)"
    ),
    AnalysisCode.ERRANT_GTID: (
        "a replica of {key} has errant transactions, which limit its promotion: check them with "
        "`orchestray -c locate-gtid-errant -i {errant}`, then run "
        "`orchestray -c gtid-errant-inject-empty -i {errant}`"
    ),
    AnalysisCode.NO_WRITEABLE_MASTER: (
        "{key} was replaced as the master and must stay read-only: run `orchestray -c rejoin -i {key}`"
    ),
    AnalysisCode.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS: (
        "{key} has too few semi-sync replicas and commits without them: run "
        "`orchestray -c enable-semi-sync-replica -i REPLICA`"
    ),
}


def advice_for(code: AnalysisCode, facts: Facts) -> str:
    errant = next((str(one.key) for one in facts.replicas if one.gtid_errant), "REPLICA")
    return ADVICE[code].format(key=facts.instance.key, errant=errant)
