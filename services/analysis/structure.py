"""Structure warnings: configurations that are not failures, but would make a failure worse."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from services.analysis.codes import AnalysisCode
from services.analysis.facts import Facts
from services.analysis.finding import Finding
from services.model.keys import InstanceKey
from services.model.topology.ancestry import was_never_polled

_FORMATS = (
    "the replicas of {} differ in binlog_format, so some cannot replicate from others after a failover",
    "run SET GLOBAL binlog_format = 'ROW' on each, and put it in the option files",
)
_ADVICE = {
    AnalysisCode.NO_LOGGING_REPLICAS: (
        "no replica of {} writes replicated transactions to a binary log, so none can be the source "
        "of the others",
        "set log_bin and log_slave_updates in their option files, and restart them",
    ),
    AnalysisCode.STATEMENT_AND_MIXED_LOGGING_REPLICAS: _FORMATS,
    AnalysisCode.STATEMENT_AND_ROW_LOGGING_REPLICAS: _FORMATS,
    AnalysisCode.MIXED_AND_ROW_LOGGING_REPLICAS: _FORMATS,
    AnalysisCode.MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS: (
        "the replicas of {} run different major versions, so a newer one is promoted only as a last resort",
        "finish the upgrade",
    ),
    AnalysisCode.DIFFERENT_GTID_MODES: (
        "{} and its replicas differ in gtid_mode",
        "set it to ON everywhere (docs/reference/versions.md)",
    ),
}
"""The cause and the fix of the warnings that are findings as they stand. The others have more exact rules."""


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


def structure_findings(codes: Iterable[AnalysisCode], key: InstanceKey) -> list[Finding]:
    rows = ((code, *_ADVICE[code]) for code in codes if code in _ADVICE)
    return [Finding(code, key, cause.format(key), fix) for code, cause, fix in rows]
