"""Builds the report of ``orchestray check``: whether a cluster can fail over, and how to fix each issue."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.analysis.semi_sync import POLICY_PENDING
from services.model.cluster import Cluster
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.lossless import unsafe_settings
from services.model.topology.merging import has_lossless_settings
from services.model.topology.outside_readers import outside_readers
from services.model.topology.tree import Topology
from services.model.versions import Version
from services.planning.fitness import drawbacks, why_closed
from services.planning.plan import FailoverPlan, Refusal
from services.recovery.failover.outlook import Effect, Outlook

__all__ = ["readiness_issues", "readiness_notes"]

_FIXES = {
    CheckOutcome.DENIED: "check MySQLTopologyUser and MySQLTopologyPassword, or create the account "
    "(docs/start/servers.md)",
    CheckOutcome.UNRESOLVED: "correct the name in DiscoverySeeds, in DNS, or in the server's report_host",
    CheckOutcome.NOT_MYSQL: "correct the port",
}
_UNREACHABLE_FIX = "start it, check the network path to it, or exclude it with DiscoveryIgnoreHostnameFilters"
_PLANNED = (
    AnalysisCode.NO_LOGGING_REPLICAS,
    AnalysisCode.NO_FAILOVER_SUPPORT,
    AnalysisCode.STATEMENT_AND_MIXED_LOGGING_REPLICAS,
    AnalysisCode.STATEMENT_AND_ROW_LOGGING_REPLICAS,
    AnalysisCode.MIXED_AND_ROW_LOGGING_REPLICAS,
    AnalysisCode.DIFFERENT_GTID_MODES,
    AnalysisCode.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS,
    AnalysisCode.WRITABLE_REPLICA,
)
_REPORTED_ELSEWHERE = ("privileges", "replicas", "unknown")


@dataclass(frozen=True, slots=True)
class ReadinessIssue:
    """An issue that endangers a failover. ``fixes`` is empty if the message already includes the fix."""

    message: str
    fixes: tuple[str, ...] = ()
    is_planned: bool = False
    """Whether the setup plan covers the issue. Its fixes are safe only in the plan's order."""


def readiness_issues(
    outlook: Outlook, topology: Topology, findings: Iterable[ReplicationAnalysis]
) -> list[ReadinessIssue]:
    """Return a cluster's failover readiness issues. ``findings`` must belong to that cluster."""
    supposed = outlook.supposed
    servers = topology.instances_of(supposed.cluster)
    gaps = [gap for server in servers for gap in _server_issues(server, supposed.cluster.master_key)]
    if supposed.master is not None and supposed.master.seen_at:
        gaps += _failover_issues(outlook, supposed.master)
        gaps += _durability_issues(outlook, supposed.master, topology)
    gaps += (gap for finding in findings for gap in _finding_issues(finding, topology))
    return list(dict.fromkeys(gaps))


def readiness_notes(outlook: Outlook, topology: Topology) -> list[str]:
    """Return notes on limitations that do not affect whether a failover succeeds."""
    rehearsal = outlook.supposed.rehearsal
    delays = [item.why.text for item in outlook.hindrances if item.effect is Effect.DELAYS]
    replicas = topology.replicas_of(outlook.supposed.cluster.master_key)
    caveats = rehearsal.caveats if rehearsal is not None else ()
    return [
        *_read_only_notes(outlook.supposed.master),
        *delays,
        *caveats,
        *_fitness_notes(outlook, replicas),
        *_policy_notes(outlook, replicas),
        *_replication_account_notes(replicas),
        *_reader_notes(outlook.supposed.cluster, topology),
    ]


def _read_only_notes(master: Instance | None) -> Iterator[str]:
    if (
        master is not None
        and master.is_last_check_valid
        and master.read_only
        and not master.external_channels
    ):
        yield (
            f"the master {master.key} is read-only, so applications cannot write. Unless that is intended, "
            f"start a node and run `orchestray -c set-writeable -i {master.key}`"
        )


def _fitness_notes(outlook: Outlook, replicas: Iterable[Instance]) -> Iterator[str]:
    """Describe the settings that would make a replica a worse master. A closed successor is a problem."""
    master = outlook.supposed.master
    for replica in replicas:
        if master is not None and replica.is_last_check_valid:
            closed = "" if replica.key == outlook.successor else why_closed(replica)
            texts = filter(None, (closed, *drawbacks(replica, master)))
            yield from (f"the replica {replica.key} {text}" for text in texts)


def _reader_notes(cluster: Cluster, topology: Topology) -> Iterator[str]:
    servers, master = topology.instances_of(cluster), topology.instances.get(cluster.master_key)
    if master is not None and not master.in_group and (names := outside_readers(master, servers)):
        yield (
            f"the binary log of the master {master.key} is read by {', '.join(names)}. Such a reader is at "
            "risk: after a failover, it may keep rows that were undone, and silently skip later ones. "
            "Connect it to the listener orders-binlog of `orchestray template haproxy` "
            "(docs/deploy/binlog-readers.md)"
        )
    for server in servers:
        registered = {InstanceKey(row.hostname, row.port) for row in server.registered_replicas}
        listed = registered.intersection((*server.replicas, *server.binlog_readers))
        if readers := sorted(key for key in listed if key not in topology.instances):
            yield (
                f"{server.key} has binary log readers, which a failover does not move: "
                f"{', '.join(map(str, readers))}. If one is a replica, make it reachable from this host"
            )


def _policy_notes(outlook: Outlook, replicas: Iterable[Instance]) -> Iterator[str]:
    """Describe a policy that is not applied yet. Once it is, the rehearsal warns about relay logs."""
    master = outlook.supposed.master
    if master is None or has_lossless_settings(master) or outlook.supposed.durability_policy == "unmanaged":
        return
    yield (
        "semi-sync is not lossless yet: a running node applies the DurabilityPolicy, and each commit then "
        "waits for a round trip to a replica"
    )
    if names := [str(r.key) for r in replicas if r.relay_log_recovery and not r.is_mariadb]:
        yield (
            f"relay_log_recovery is ON on {', '.join(names)}: every restart discards the relay log, which "
            "may hold the only copy of acknowledged writes; set it to OFF"
        )


def _replication_account_notes(replicas: Iterable[Instance]) -> Iterator[str]:
    for replica in replicas:
        if replica.is_last_check_valid and not replica.replication_credentials_available:
            fix = "set ReplicationCredentialsQuery"
            if not replica.is_mariadb:
                table = " and master_info_repository = TABLE" * replica.version.startswith("5.")
                fix = f"they need SELECT ON mysql.slave_master_info{table}, or else {fix}"
            yield f"takeovers and rejoins cannot read the replication account on {replica.key}: {fix}"
            return


def _server_issues(server: Instance, master: InstanceKey) -> Iterator[ReadinessIssue]:
    key, outcome, error = server.key, server.last_check_outcome, server.last_check_error
    if outcome is not CheckOutcome.OK:
        fix = _FIXES.get(outcome, "" if outcome.has_replied else _UNREACHABLE_FIX)
        yield ReadinessIssue(f"{key} cannot be read: {error or 'timeout'}", (fix,) if fix else ())
        return
    if error and not (server.missing_grant and "GRANT " in error):
        yield ReadinessIssue(f"{key}: {error}")
    if server.lacking_privileges:
        grant = server.missing_grant  # run on the master, from where it replicates
        lacking = server.lacking_privileges.replace(f": {grant}", "") if grant else server.lacking_privileges
        yield ReadinessIssue(
            f"failover may fail: on {key} the account lacks {lacking}",
            (f"on {master}: {grant};",) if grant else (),
            is_planned=bool(grant),
        )
    if server.is_replica and not server.replication_running:
        why = server.last_sql_error or server.last_io_error or "it was stopped"
        yield ReadinessIssue(
            f"{key} is not replicating: {why}",
            (f"on {key}, once the cause is fixed: {_start_replica_sql(server)};",),
            is_planned=not (server.last_sql_error or server.last_io_error),
        )


def _failover_issues(outlook: Outlook, master: Instance) -> Iterator[ReadinessIssue]:
    if master.is_group_member:
        return
    for why in outlook.prevented_by:
        if why.kind not in _REPORTED_ELSEWHERE:
            yield ReadinessIssue(why.text, (why.fix,) if why.fix else ())
    rehearsal = outlook.supposed.rehearsal
    if rehearsal is None and master.missing_grant:
        yield ReadinessIssue(f"no replica of {master.key} is visible with these privileges", is_planned=True)
    elif rehearsal is None:
        yield ReadinessIssue(
            f"{master.key} has no replicas", ("add one; if it has some, set report_host on them",)
        )
    elif isinstance(rehearsal.decided, Refusal):
        yield ReadinessIssue(f"no replica would be promoted: {rehearsal.decided.reason}")
    elif isinstance(rehearsal.decided, FailoverPlan):
        yield from (
            ReadinessIssue(f"{key} would be lost: {why}")
            for key, why in sorted(rehearsal.decided.left_out.items())
        )
        if rehearsal.decided.warning:
            yield ReadinessIssue(f"after a failover, {rehearsal.decided.warning.partition(': `')[0]}")


def _durability_issues(outlook: Outlook, master: Instance, topology: Topology) -> Iterator[ReadinessIssue]:
    replicas = [replica for replica in topology.replicas_of(master.key) if replica.is_last_check_valid]
    issues = list(unsafe_settings(master))
    if (
        master.is_group_member
        or not replicas
        or not issues
        or outlook.supposed.durability_policy != "unmanaged"
    ):
        return
    without = [server for server in (master, *replicas) if not server.semi_sync_available]
    fixes = [f"on {server.key}: {_install_plugins_sql(server)}" for server in without]
    # Enable semi-sync on the replicas first, or the master's commits would hang.
    fixes += (
        f"on {replica.key}: {_enable_semi_sync_sql(replica)}"
        for replica in replicas
        if replica.semi_sync_available
        and not (
            replica.semi_sync_replica_status or replica.sql_delay_seconds or replica.has_replication_filters
        )
    )
    statements = " ".join(f"{issue.fix};" for issue in reversed(issues) if issue.fix)
    if without:
        fixes.append("then run this check again")
    elif statements:
        fixes.append(f"on {master.key}: {statements}")
    fixes.append(
        'or let orchestray manage semi-sync: "DurabilityPolicy": "lossless" (docs/concepts/durability.md)'
    )
    why = "semi-sync is not installed" if master in without else issues[0].text
    yield ReadinessIssue(f"a failover can lose acknowledged writes: {why}", tuple(fixes), is_planned=True)


def _enable_semi_sync_sql(replica: Instance) -> str:
    names, start = replica.semi_sync_replica_names, _start_replica_sql(replica)
    stop = start.replace("START", "STOP")
    return f"SET GLOBAL {names.replica_enabled} = ON; {stop} IO_THREAD; {start} IO_THREAD;"


def _install_plugins_sql(server: Instance) -> str:
    sides = (
        ("source", "replica") if Version.parse(server.version).numbers >= (8, 0, 26) else ("master", "slave")
    )
    sql = " ".join(f"INSTALL PLUGIN rpl_semi_sync_{side} SONAME 'semisync_{side}.so';" for side in sides)
    if server.super_read_only:
        return f"SET GLOBAL super_read_only = OFF; {sql} SET GLOBAL super_read_only = ON;"
    return sql


def _start_replica_sql(server: Instance) -> str:
    is_new = not server.is_mariadb and Version.parse(server.version).numbers >= (8, 0, 22)
    return f"START {'REPLICA' if is_new else 'SLAVE'}"


def _finding_issues(finding: ReplicationAnalysis, topology: Topology) -> Iterator[ReadinessIssue]:
    reported = (AnalysisCode.MISSING_PRIVILEGES, AnalysisCode.SEMI_SYNC_NOT_LOSSLESS)
    for code, text in finding.advice:
        if code in _PLANNED:
            yield ReadinessIssue(text.partition(": ")[0], is_planned=True)
        elif code is AnalysisCode.ERRANT_GTID:
            yield from _errant_issues(finding.analyzed_instance_key, topology)
        elif code not in reported and not text.endswith(POLICY_PENDING):  # only a node has that record
            yield ReadinessIssue(text)
    if finding.analysis is not AnalysisCode.NO_PROBLEM and finding.last_check_valid:
        yield ReadinessIssue(f"{finding.analysis} of {finding.analyzed_instance_key}: {finding.description}")


def _errant_issues(source: InstanceKey, topology: Topology) -> Iterator[ReadinessIssue]:
    for replica in topology.replicas_of(source):
        if not replica.gtid_errant:
            continue
        fix = f"inspect them in the binary logs of {replica.key}, and reload it from a backup of the master"
        if not replica.is_mariadb:
            fix += (
                "; if they are harmless, run this on the master for each one instead: "
                "SET gtid_next = 'UUID:N'; BEGIN; COMMIT; SET gtid_next = AUTOMATIC;"
            )
        gtids = replica.gtid_errant.replace("\n", "")
        yield ReadinessIssue(
            f"{replica.key} has errant transactions, which limit its promotion: {gtids}", (fix,)
        )
