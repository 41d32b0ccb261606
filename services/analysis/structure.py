"""Structure warnings: configurations that are not failures, but would make a failure worse."""

from __future__ import annotations

from collections.abc import Callable

from services.analysis.codes import AnalysisCode
from services.analysis.facts import Facts
from services.model.topology.ancestry import was_never_polled

__all__ = ["ADVICE", "STRUCTURE_PROBLEMS", "advice_for", "lacks_gtid", "structure_problems_of"]

_BINLOG_FORMAT_ADVICE = (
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
    AnalysisCode.STATEMENT_AND_MIXED_LOGGING_REPLICAS: _BINLOG_FORMAT_ADVICE,
    AnalysisCode.STATEMENT_AND_ROW_LOGGING_REPLICAS: _BINLOG_FORMAT_ADVICE,
    AnalysisCode.MIXED_AND_ROW_LOGGING_REPLICAS: _BINLOG_FORMAT_ADVICE,
    AnalysisCode.MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS: (
        "the replicas of {key} run different major versions, so a newer one is promoted only as a last "
        "resort: finish the upgrade"
    ),
    AnalysisCode.DIFFERENT_GTID_MODES: (
        "{key} and its replicas differ in gtid_mode: set it to ON everywhere (docs/reference/versions.md)"
    ),
    AnalysisCode.ERRANT_GTID: (
        "a replica of {key} has errant transactions, which limit its promotion: check them with "
        "`orchestray -c locate-gtid-errant -i {errant}`; only if they changed no data, run "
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


def lacks_gtid(facts: Facts) -> bool:
    is_supported = facts.all_oracle_gtid or facts.all_mariadb_gtid or facts.all_binlog_servers
    return facts.is_master and facts.count_replicas > 1 and not is_supported


STRUCTURE_PROBLEMS: tuple[tuple[AnalysisCode, Callable[[Facts], bool]], ...] = (
    (
        AnalysisCode.NO_LOGGING_REPLICAS,
        lambda f: f.is_master and f.count_replicas > 1 and f.count_logging == 0,
    ),
    (AnalysisCode.NO_FAILOVER_SUPPORT, lambda f: lacks_gtid(f) and not f.instance.using_pseudo_gtid),
    (
        AnalysisCode.STATEMENT_AND_MIXED_LOGGING_REPLICAS,
        lambda f: f.is_master and f.count_statement > 0 and f.count_mixed > 0,
    ),
    (
        AnalysisCode.STATEMENT_AND_ROW_LOGGING_REPLICAS,
        lambda f: f.is_master and f.count_statement > 0 and f.count_row > 0,
    ),
    (
        AnalysisCode.MIXED_AND_ROW_LOGGING_REPLICAS,
        lambda f: f.is_master and f.count_mixed > 0 and f.count_row > 0,
    ),
    (
        AnalysisCode.MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS,
        lambda f: f.is_master and f.count_major_versions > 1,
    ),
    (
        AnalysisCode.DIFFERENT_GTID_MODES,
        lambda f: (
            f.count_replicas > 0
            and not was_never_polled(f.instance)
            and not f.min_gtid_mode == f.instance.gtid_mode == f.max_gtid_mode
        ),
    ),
    (AnalysisCode.ERRANT_GTID, lambda f: f.max_gtid_errant != ""),
    (AnalysisCode.NO_WRITEABLE_MASTER, lambda f: f.is_read_only_master),
    (
        AnalysisCode.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS,
        lambda f: (
            f.is_master
            and f.instance.semi_sync_master_enabled
            and not f.instance.semi_sync_master_status
            and 0 < f.instance.semi_sync_master_wait_count > f.instance.semi_sync_master_clients
        ),
    ),
)
"""Every matching warning is reported, in this order, regardless of the server's problem or other warnings."""


def structure_problems_of(facts: Facts) -> tuple[AnalysisCode, ...]:
    return tuple(code for code, condition in STRUCTURE_PROBLEMS if condition(facts))


def advice_for(code: AnalysisCode, facts: Facts) -> str:
    errant = next((str(replica.key) for replica in facts.replicas if replica.gtid_errant), "REPLICA")
    return ADVICE[code].format(key=facts.instance.key, errant=errant)
