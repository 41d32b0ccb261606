"""Whether a cluster would fail over, and each gap with its fix: the report of ``orchestray check``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.lossless import shortcomings
from services.model.topology.merging import has_lossless_settings
from services.model.topology.tree import Topology
from services.model.versions import Version
from services.planning.plan import FailoverPlan, Refusal
from services.recovery.failover.outlook import Effect, Outlook

__all__ = ["Gap", "gaps_in", "notes_on"]

_FIXES = {
    CheckOutcome.DENIED: "check MySQLTopologyUser and MySQLTopologyPassword, or create the account "
    "(docs/servers.md)",
    CheckOutcome.UNRESOLVED: "correct the name in DiscoverySeeds, in DNS, or in the server's report_host",
    CheckOutcome.NOT_MYSQL: "correct the port",
}
_UNREACHABLE = "start it, let this host reach it, or exclude it with DiscoveryIgnoreHostnameFilters"
_SAID_OTHERWISE = ("privileges", "replicas", "unknown")


@dataclass(frozen=True, slots=True)
class Gap:
    """``fixes`` is empty if the message names the fix."""

    message: str
    fixes: tuple[str, ...] = ()


def gaps_in(outlook: Outlook, topology: Topology, findings: Iterable[ReplicationAnalysis]) -> list[Gap]:
    """``findings`` are those of its cluster."""
    supposed = outlook.supposed
    servers = topology.instances_of(supposed.cluster)
    found = [gap for server in servers for gap in _of_server(server, supposed.cluster.master_key)]
    if supposed.master is not None and supposed.master.seen_at:
        found += _of_failover(outlook, supposed.master)
        found += _of_durability(outlook, supposed.master, topology)
    found += (gap for finding in findings for gap in _of_finding(finding))
    return list(dict.fromkeys(found))


def notes_on(outlook: Outlook, topology: Topology) -> list[str]:
    """Limits that do not affect a failover's success."""
    rehearsal = outlook.supposed.rehearsal
    delays = [one.why.text for one in outlook.hindrances if one.effect is Effect.DELAYS]
    replicas = topology.replicas_of(outlook.supposed.cluster.master_key)
    caveats = rehearsal.caveats if rehearsal is not None else ()
    return [*delays, *caveats, *_of_relay_logs(outlook, replicas), *_of_account(replicas)]


def _of_relay_logs(outlook: Outlook, replicas: Iterable[Instance]) -> Iterator[str]:
    """The rehearsal covers only a master that is lossless already, not one that a policy will make so."""
    master = outlook.supposed.master
    if master is None or has_lossless_settings(master) or outlook.supposed.durability_policy == "unmanaged":
        return
    if names := [str(one.key) for one in replicas if one.restart_may_lose_relay_log and not one.is_mariadb]:
        yield (
            f"a power loss can drop acknowledged writes from the relay log on {', '.join(names)}: set "
            "sync_relay_log = 1, and relay_log_recovery = OFF, since ON discards the relay log at every start"
        )


def _of_account(replicas: Iterable[Instance]) -> Iterator[str]:
    for replica in replicas:
        if replica.is_last_check_valid and not replica.replication_credentials_available:
            fix = "set ReplicationCredentialsQuery"
            if not replica.is_mariadb:
                fix = f"grant SELECT ON mysql.slave_master_info (docs/servers.md), or {fix}"
            yield f"takeovers and rejoins cannot read the replication account on {replica.key}: {fix}"
            return


def _of_server(server: Instance, master: InstanceKey) -> Iterator[Gap]:
    key, outcome, error = server.key, server.last_check_outcome, server.last_check_error
    if outcome is not CheckOutcome.OK:
        fix = _FIXES.get(outcome, "" if outcome.is_answer else _UNREACHABLE)
        yield Gap(f"{key} cannot be read: {error or 'timeout'}", (fix,) if fix else ())
        return
    if error:
        yield Gap(f"{key}: {error}")
    if server.lacking_privileges:
        grant = server.missing_grant  # it replicates from the master
        lacking = server.lacking_privileges.replace(f": {grant}", "") if grant else server.lacking_privileges
        yield Gap(
            f"failover may fail: on {key} the account lacks {lacking}",
            (f"on {master}: {grant};",) if grant else (),
        )
    if server.is_replica and not server.replication_running:
        why = server.last_sql_error or server.last_io_error or "it was stopped"
        yield Gap(
            f"{key} is not replicating: {why}", (f"on {key}, once the cause is fixed: {_start(server)};",)
        )


def _of_failover(outlook: Outlook, master: Instance) -> Iterator[Gap]:
    if master.is_group_member:
        return
    for why in outlook.prevented_by:
        if why.kind not in _SAID_OTHERWISE:
            yield Gap(why.text, (why.fix,) if why.fix else ())
    rehearsal = outlook.supposed.rehearsal
    if rehearsal is None:
        yield Gap(f"{master.key} has no replicas", ("add one; if it has some, set report_host on them",))
    elif isinstance(rehearsal.decided, Refusal):
        yield Gap(f"no replica would be promoted: {rehearsal.decided}")
    elif isinstance(rehearsal.decided, FailoverPlan):
        yield from (
            Gap(f"{key} would be lost: {why}") for key, why in sorted(rehearsal.decided.left_out.items())
        )
        if rehearsal.decided.warning:
            yield Gap(f"after a failover, {rehearsal.decided.warning}")


def _of_durability(outlook: Outlook, master: Instance, topology: Topology) -> Iterator[Gap]:
    replicas = [one for one in topology.replicas_of(master.key) if one.is_last_check_valid]
    wrong = list(shortcomings(master))
    if (
        master.is_group_member
        or not replicas
        or not wrong
        or outlook.supposed.durability_policy != "unmanaged"
    ):
        return
    without = [one for one in (master, *replicas) if not one.semi_sync_available]
    fixes = [f"on {one.key}: {_installing(one)}" for one in without]
    # Replicas first: without them the master's commits would hang.
    fixes += (
        f"on {one.key}: {_acknowledging(one)}"
        for one in replicas
        if one.semi_sync_available
        and not (one.semi_sync_replica_status or one.sql_delay_seconds or one.has_replication_filters)
    )
    statements = " ".join(f"{one.fix};" for one in reversed(wrong) if one.fix)
    if without:
        fixes.append("then run this check again")
    elif statements:
        fixes.append(f"on {master.key}: {statements}")
    fixes.append('or let orchestray manage semi-sync: "DurabilityPolicy": "lossless" (docs/durability.md)')
    why = "semi-sync is not installed" if master in without else wrong[0].text
    yield Gap(f"a failover can lose acknowledged writes: {why}", tuple(fixes))


def _acknowledging(replica: Instance) -> str:
    names, start = replica.semi_sync_replica_names, _start(replica)
    stop = start.replace("START", "STOP")
    return f"SET GLOBAL {names.replica_enabled} = ON; {stop} IO_THREAD; {start} IO_THREAD;"


def _installing(server: Instance) -> str:
    sides = (
        ("source", "replica") if Version.parse(server.version).numbers >= (8, 0, 26) else ("master", "slave")
    )
    sql = " ".join(f"INSTALL PLUGIN rpl_semi_sync_{side} SONAME 'semisync_{side}.so';" for side in sides)
    if server.super_read_only:
        return f"SET GLOBAL super_read_only = OFF; {sql} SET GLOBAL super_read_only = ON;"
    return sql


def _start(server: Instance) -> str:
    is_new = not server.is_mariadb and Version.parse(server.version).numbers >= (8, 0, 22)
    return f"START {'REPLICA' if is_new else 'SLAVE'}"


def _of_finding(finding: ReplicationAnalysis) -> Iterator[Gap]:
    said = (AnalysisCode.MISSING_PRIVILEGES, AnalysisCode.SEMI_SYNC_NOT_LOSSLESS)
    yield from (Gap(text) for code, text in finding.advice if code not in said)
    if finding.analysis is not AnalysisCode.NO_PROBLEM and finding.last_check_valid:
        yield Gap(f"{finding.analysis} of {finding.analyzed_instance_key}: {finding.description}")
