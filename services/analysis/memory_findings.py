"""Replaces the findings that MEMORY tables explain. Their usual remedy, a rebuild, restarts the server."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import Command, Prose, joined
from services.model.instance import Instance
from services.model.memory_tables import RECONCILE_MEMORY_TABLES, MemoryLoss, quoted_table
from services.model.plurals import name_list
from services.model.rejoin_state import errant_or_extra_gtids
from services.model.topology.tree import Topology
from services.model.versions import Version
from services.planning.operations.memory_tables import OUT_OF_ORDER

_Code = AnalysisCode
_REPLICA_NAMES_SINCE = (8, 0, 26)


def with_memory_tables(
    findings: Iterable[Finding], master: Instance, topology: Topology
) -> Iterator[Finding]:
    explained = set()
    for finding in findings:
        server = topology.instances.get(finding.server)
        loss = _current_loss(server, master) if server is not None else None
        if server is None or loss is None or not _is_explained(finding, server, loss):
            yield finding
        elif not loss.tables:
            cause = "they only set the password of a local account, as an upgrade of Debian's package does"
            remedy = Prose(f"{cause}: run ", Command("gtid-errant-inject-empty", server.key))
            yield replace(finding, remedy=remedy) if finding.code is _Code.ERRANT_GTID else finding
        elif server.key not in explained:
            explained.add(server.key)
            yield _finding_of(server, loss, master, is_deposed=finding.code is _Code.DEPOSED_MASTER)


def _current_loss(server: Instance, master: Instance) -> MemoryLoss | None:
    """Drop what was found out about earlier symptoms."""
    if (loss := server.memory_loss) is None:
        return None
    gtids = loss.gtids if loss.gtids == errant_or_extra_gtids(server, master) else ""
    return replace(loss, gtids=gtids, error=loss.error if loss.error == server.last_sql_error else "")


def _is_explained(finding: Finding, server: Instance, loss: MemoryLoss) -> bool:
    if finding.code is _Code.REPLICA_FAILED:
        return bool(loss.error or (loss.gtids and server.last_sql_errno == OUT_OF_ORDER))
    return bool(loss.gtids) and finding.code in (_Code.ERRANT_GTID, _Code.DEPOSED_MASTER)


def _finding_of(server: Instance, loss: MemoryLoss, master: Instance, *, is_deposed: bool) -> Finding:
    key, tables = server.key, f"MEMORY {'tables' if loss.tables[1:] else 'table'} {name_list(loss.tables)}"
    effects = ["it has logged that in errant transactions"] if loss.gtids else []
    if loss.error or server.last_sql_errno == OUT_OF_ORDER:
        effects.append("its SQL thread has failed")
    if is_deposed:
        effects.append("it cannot rejoin")
    truncate = "; ".join(f"TRUNCATE TABLE {quoted_table(table)}" for table in loss.tables)
    fixes = []
    if loss.gtids:
        cost = ", which deletes its binary logs" if server.is_mariadb else ""
        rejoin = ", after which it can rejoin" if is_deposed else ""
        fixes.append(Prose("run ", Command(RECONCILE_MEMORY_TABLES, key), cost, rejoin))
    if loss.error:
        is_new = not server.is_mariadb and Version.parse(server.version).numbers >= _REPLICA_NAMES_SINCE
        mode = f"SET GLOBAL {'replica' if is_new else 'slave'}_exec_mode"
        fixes.append(
            Prose(
                f"run `{truncate}` on {master.key}, `{mode} = IDEMPOTENT` on {key}, and ",
                Command("start-replica", key),
                f"; once it has caught up, run `{mode} = STRICT` there",
            )
        )
    else:
        fixes.append(Prose(f"if rows there are ever updated or deleted, run `{truncate}` on {master.key}"))
    fixes.append(Prose("a rebuild or any other restart repeats this, unless you convert to InnoDB"))
    reason = f"a restart has emptied the {tables} on {key}, so {' and '.join(effects)}"
    detail = joined((loss.gtids, server.last_sql_error[:600]))
    return Finding(_Code.MEMORY_TABLES, key, reason, joined(fixes), detail, "MEMORY tables emptied")
