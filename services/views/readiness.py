"""Builds the report of ``orchestray check``: whether a cluster can fail over, and how to fix each issue."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from services.analysis import AnalysisCode
from services.analysis.semi_sync import POLICY_PENDING
from services.analysis.tested_readiness import untested_needs
from services.analysis.verdict import Verdict
from services.model.advice import Advice, joined
from services.model.advice_kinds import AdviceKind
from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.lossless import unsafe_settings
from services.model.plurals import name_list
from services.model.topology.merging import has_lossless_settings
from services.model.topology.outside_readers import outside_readers
from services.model.topology.tree import Topology
from services.model.versions import Version
from services.planning.fitness import drawbacks, why_closed
from services.planning.plan import FailoverPlan
from services.recovery.failover.outlook import Effect, Outlook
from services.recovery.failover.shared_hosts import SEPARATE_HOST

_PLANNED = (
    AnalysisCode.NO_LOGGING_REPLICAS,
    AnalysisCode.NO_FAILOVER_SUPPORT,
    AnalysisCode.STATEMENT_AND_MIXED_LOGGING_REPLICAS,
    AnalysisCode.STATEMENT_AND_ROW_LOGGING_REPLICAS,
    AnalysisCode.MIXED_AND_ROW_LOGGING_REPLICAS,
    AnalysisCode.DIFFERENT_GTID_MODES,
    AnalysisCode.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS,
    AnalysisCode.WRITABLE_REPLICA,
    AnalysisCode.REPLICA_STOPPED,
)
_REPORTED_ELSEWHERE = (AdviceKind.PRIVILEGES, AdviceKind.REPLICAS, AdviceKind.UNKNOWN)


def issue(cause: str, *fixes: str, is_planned: bool = False) -> Advice:
    """Describe what endangers a failover. Each step of the fix gets a line of its own."""
    return Advice(cause, joined(fixes, "\n"), kind=AdviceKind.PLANNED if is_planned else AdviceKind.NONE)


def readiness_issues(outlook: Outlook, topology: Topology, verdict: Verdict) -> list[Advice]:
    """Return the verdict's findings, and the weaknesses of the setup that a node takes as chosen."""
    issues, master = [], outlook.supposed.master
    for finding in verdict.findings:
        # The plan handles the first, and only a node knows whether a policy has been applied.
        if finding.code is not AnalysisCode.SEMI_SYNC_NOT_LOSSLESS and finding.remedy != POLICY_PENDING.fix:
            server = topology.instances[finding.server]
            is_granted = finding.code is AnalysisCode.MISSING_PRIVILEGES and bool(server.missing_grant)
            message = joined((finding.reason, finding.detail), ": ")
            issues.append(issue(message, finding.remedy, is_planned=is_granted or finding.code in _PLANNED))
    for server in topology.instances_of(outlook.supposed.cluster):
        if server.is_last_check_valid and server.last_check_error and not server.missing_grant:
            issues.append(issue(f"{server.key}: {server.last_check_error}"))
    if master is not None and master.seen_at:
        issues += _failover_issues(outlook, master)
        issues += _durability_issues(outlook, master, topology)
    return list(dict.fromkeys(issues))


def _shared_host_notes(outlook: Outlook) -> Iterator[str]:
    if local := [server.key for server in outlook.beside_node]:
        yield (
            f"if the only node runs here, it is on the same host as {name_list(local)}, and nothing recovers "
            f"the cluster when that host is lost: {SEPARATE_HOST}"
        )


def readiness_notes(outlook: Outlook, topology: Topology, *, queries_account: bool) -> list[str]:
    """Return notes on limitations that do not affect whether a failover succeeds."""
    rehearsal = outlook.supposed.rehearsal
    delays = [item.why.cause for item in outlook.hindrances if item.effect is Effect.DELAYS]
    replicas = topology.replicas_of(outlook.supposed.cluster.master_key)
    caveats = rehearsal.caveats if rehearsal is not None else ()
    master = outlook.supposed.master
    # Without a node's record of refusals, repeated checks could lock the replication account.
    untested = "; ".join(untested_needs(master, replicas, is_testing=False)) if master else ""
    return [
        *([f"not tested: {untested}"] if untested else []),
        *_shared_host_notes(outlook),
        *delays,
        *caveats,
        *_fitness_notes(outlook, replicas),
        *_policy_notes(outlook, replicas),
        *(() if queries_account else _replication_account_notes(replicas)),
        *_reader_notes(outlook.supposed.cluster, topology),
    ]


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
        is_readable = replica.replication_credentials_available or replica.stored_user is not None
        if replica.is_last_check_valid and not is_readable:
            fix = "set ReplicationUser and ReplicationPassword"
            if not replica.is_mariadb:
                table = " and master_info_repository = TABLE" if replica.version.startswith("5.") else ""
                fix = f"they need SELECT ON mysql.slave_master_info{table}, or else {fix}"
            yield f"takeovers and rejoins cannot read the replication account on {replica.key}: {fix}"
            return


def _failover_issues(outlook: Outlook, master: Instance) -> Iterator[Advice]:
    if master.is_group_member:
        return
    for why in outlook.prevented_by:
        if why.kind not in _REPORTED_ELSEWHERE:
            yield why
    rehearsal = outlook.supposed.rehearsal
    if rehearsal is None and master.missing_grant:
        yield issue(f"no replica of {master.key} is visible with these privileges", is_planned=True)
    elif rehearsal is None:
        yield issue(f"{master.key} has no replicas", "add one; if it has some, set report_host on them")
    elif isinstance(rehearsal.decided, FailoverPlan):
        yield from (
            issue(f"{key} would be lost: {why}") for key, why in sorted(rehearsal.decided.left_out.items())
        )


def _durability_issues(outlook: Outlook, master: Instance, topology: Topology) -> Iterator[Advice]:
    replicas = [replica for replica in topology.replicas_of(master.key) if replica.is_last_check_valid]
    issues = list(unsafe_settings(master))
    if (
        master.is_group_member
        or not replicas
        or not issues
        or outlook.supposed.durability_policy != "unmanaged"
    ):
        return
    if master.has_innodb_binlog:
        fix = "remove that option, which needs a restart and new binary logs (docs/reference/versions.md)"
        yield issue(f"a failover can lose acknowledged writes: {issues[0].text}", fix)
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
    statements = " ".join(f"{unsafe.fix};" for unsafe in reversed(issues) if unsafe.fix)
    if without:
        fixes.append("then run this check again")
    elif statements:
        fixes.append(f"on {master.key}: {statements}")
    fixes.append(
        'or let orchestray manage semi-sync: "DurabilityPolicy": "lossless" (docs/concepts/durability.md)'
    )
    why = "semi-sync is not installed" if master in without else issues[0].text
    yield issue(f"a failover can lose acknowledged writes: {why}", *fixes, is_planned=True)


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
