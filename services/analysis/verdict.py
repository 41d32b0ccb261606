"""Decides what is wrong with a cluster. The log, the alerts, the client and the page only render the result.

The verdict has four sources: the entries of `services.analysis.report`, which also drive recoveries, the
rules for single servers, the rules for the writer, and the outlook. It then drops what planned work or a
worse finding explains. Nothing here starts a recovery or runs a hook.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from services.analysis.catalog import CATALOG, Consequence, Severity
from services.analysis.codes import AnalysisCode, RecoveryKind
from services.analysis.external_sources import missing_channel_warning
from services.analysis.families import Family, is_newcomer
from services.analysis.finding import Finding, finding_of
from services.analysis.master_findings import detached_findings, semi_sync_findings, writer_findings
from services.analysis.memory_findings import with_memory_tables
from services.analysis.outlook_findings import NO_PROSPECT, Prospect, held_back_findings, successor_findings
from services.analysis.pending_automation import is_witness_test_due, with_policy_state
from services.analysis.planned_work import NO_WORK, PlannedWork
from services.analysis.policy import AnalysisPolicy
from services.analysis.report import ReplicationAnalysis
from services.analysis.restart_findings import restart_findings
from services.analysis.routing_findings import routing_findings
from services.analysis.semi_sync import REPAIR_A_REPLICA
from services.analysis.server_findings import (
    blocked_hosts_finding,
    data_findings,
    exposure_finding,
    failed_check,
    replication_findings,
    unreachable_finding,
    unverified_tables_finding,
)
from services.analysis.tested_readiness import login_findings
from services.analysis.waiting_commits import with_reconnect_remedy
from services.model.advice import NO_ADVICE, Advice, Prose, joined, merged
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.poll_timeouts import as_last_seen, is_stalled
from services.model.topology.tree import Topology
from services.planning.fitness import is_offline
from services.planning.plan import Refusal

_Code = AnalysisCode
_ORDER = {code: number for number, code in enumerate(CATALOG)}
_ONLY_TRIGGERS = (
    _Code.NO_PROBLEM, _Code.FIRST_TIER_REPLICA_FAILING_TO_CONNECT_TO_MASTER,
    _Code.LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS,
)  # fmt: skip
"""These codes of orchestrator's table only ask for another poll. They have no cause or fix of their own."""
_BROKEN_REPLICAS = (
    _Code.WRITABLE_REPLICA, _Code.REPLICA_DOWN, _Code.REPLICA_FAILED, _Code.REPLICA_STOPPED,
    _Code.LOST_REPLICA, _Code.DEPOSED_MASTER, _Code.DETACHED_MEMBER,
)  # fmt: skip
_EXPLAINS = {
    _Code.REPLICA_FAILED: (_Code.LOST_REPLICA,),
    _Code.REPLICA_STOPPED: (_Code.LOST_REPLICA, _Code.DEPOSED_MASTER),
    _Code.REPLICA_LAGGING: (_Code.APPLIER_BLOCKED, _Code.REPLICA_FAILED, _Code.REPLICA_STOPPED),
    _Code.WRITABLE_REPLICA: (_Code.EXTERNAL_SOURCE, _Code.SECOND_WRITER),
    _Code.DETACHED_MEMBER: (_Code.LOST_REPLICA,),
    _Code.NO_SUCCESSOR: (_Code.UNPROTECTED_MASTER,),
}
"""For a code, the findings on the same server that make it redundant."""


@dataclass(frozen=True, slots=True)
class Verdict:
    findings: tuple[Finding, ...] = ()
    """The worst comes first."""

    @property
    def severity(self) -> Severity:
        return self.findings[0].severity if self.findings else Severity.INFO

    @property
    def troubles(self) -> tuple[Finding, ...]:
        """The findings that raise an alert."""
        return tuple(finding for finding in self.findings if finding.severity > Severity.INFO)


def judge(
    family: Family,
    topology: Topology,
    entries: Mapping[InstanceKey, ReplicationAnalysis],
    policy: AnalysisPolicy,
    *,
    prospect: Prospect = NO_PROSPECT,
    work: PlannedWork = NO_WORK,
) -> Verdict:
    """Return a cluster's findings. `services.analysis.remedies` checks their commands."""
    servers = family.servers(topology)
    master = topology.instances.get(family.cluster.master_key)
    found = [
        *(
            finding
            for finding in _entry_findings(family, servers, entries, prospect)
            if finding.code is not _Code.WRITABLE_REPLICA or not policy.ignores_problems(finding.server)
        ),
        *_server_findings(family, master, servers, topology, policy),
    ]
    if master is not None and master.last_check_outcome is not CheckOutcome.UNKNOWN:
        found[:0] = detached_findings(family, master, topology, policy)
        found += routing_findings(master, servers)
        found += restart_findings(master, [peer for peer in servers if not policy.ignores_problems(peer.key)])
        if master.is_last_check_valid or not _has_failure_code(entries.get(master.key)):
            found += writer_findings(family, master, servers, topology)
        if is_stalled(master) and not (master.read_only or family.cluster.is_fragment):
            found += semi_sync_findings(master, topology)
        if (master.is_last_check_valid or is_stalled(master)) and not is_offline(master):
            found += (*successor_findings(master, servers, prospect), *held_back_findings(master, prospect))
            found += login_findings(master) if policy.tests_logins_of(family.cluster) else ()
        entry = entries.get(master.key)
        is_free = work.is_automatic and all(holdup.kind == "evidence" for holdup in prospect.holdups)
        if entry is not None and is_free and is_witness_test_due(master, entry, policy):
            found = [
                _while_testing(finding, master) if finding.code is entry.analysis else finding
                for finding in found
            ]
    if is_newcomer(servers):  # no application expects it to take writes
        found = [finding for finding in found if finding.severity is not Severity.CRITICAL]
    kept = _without_redundant(found, master, servers)
    if master is not None:
        is_automatic = (
            work.is_automatic and policy.durability(family.cluster.name, family.cluster.alias).is_managed
        )
        kept = list(with_reconnect_remedy(kept, master, servers, is_automatic=is_automatic))
        kept = list(with_memory_tables(kept, master, topology))
    if policy.rejoins(family.cluster.name, family.cluster.alias):
        kept = [with_policy_state(finding, family, topology, may_act=work.is_automatic) for finding in kept]
    return Verdict(_with_replica_remedy(tuple(work.unexplained(kept, master, servers))))


def _with_replica_remedy(findings: tuple[Finding, ...]) -> tuple[Finding, ...]:
    """Let a master's finding say how to repair its replica, because a DBA acts on the first finding."""
    broken = next((finding for finding in findings if finding.code in _BROKEN_REPLICAS), None)
    if broken is None:
        return findings
    remedy = broken.remedy if broken.is_pending else Prose(f"repair {broken.server}: ", broken.remedy)
    return tuple(
        replace(finding, remedy=remedy) if finding.remedy == REPAIR_A_REPLICA else finding
        for finding in findings
    )


def _while_testing(finding: Finding, master: Instance) -> Finding:
    reason = f"{failed_check(master)[1]}, and is being tested through its replicas"
    remedy = "none yet: a failover follows within seconds if no replica can reach it either"
    return replace(finding, reason=reason, remedy=remedy, is_pending=True)


def _has_failure_code(entry: ReplicationAnalysis | None) -> bool:
    """Return whether the entry of an unreachable master already says how that affects writes."""
    row = CATALOG.get(entry.analysis) if entry is not None else None
    return row is not None and row.consequence.severity is Severity.CRITICAL


def _entry_findings(
    family: Family,
    servers: Iterable[Instance],
    entries: Mapping[InstanceKey, ReplicationAnalysis],
    prospect: Prospect,
) -> Iterator[Finding]:
    cluster = family.cluster
    for server in () if cluster.is_fragment else servers:
        if (entry := entries.get(server.key)) is None:
            continue
        if server.cluster_name != cluster.name:  # outside the master's tree, a root only looks like a master
            yield from (finding for finding in entry.findings if finding.code is _Code.LOST_REPLICA)
            continue
        if entry.analysis not in (*_ONLY_TRIGGERS, *entry.structure_analysis):
            yield _failure_finding(
                server, entry, prospect if server.key == cluster.master_key else NO_PROSPECT
            )
        yield from entry.findings


def _failure_finding(server: Instance, entry: ReplicationAnalysis, prospect: Prospect) -> Finding:
    """Describe one of orchestrator's failures, with what keeps it from being recovered."""
    label, reason = "", f"{server.key}: {entry.description[:1].lower()}{entry.description[1:]}"
    if not server.is_last_check_valid and entry.analysis is not _Code.MASTER_WITH_STUCK_COMMITS:
        label, reason, _ = failed_check(server)
    is_dead = CATALOG[entry.analysis].consequence is Consequence.NO_MASTER
    why = merged(entry.obstacles) or (_predicted_obstacle(prospect) if is_dead else NO_ADVICE)
    if why.cause:
        reason = f"{reason}, and is not recovered: {why.cause}"
    is_about_replicas = CATALOG[entry.analysis].consequence is Consequence.FAILOVER
    notes = merged((*entry.evidence, NO_ADVICE if is_about_replicas else entry.remedy))
    # Repairing a master that is up comes before replacing it.
    fixes = (notes.fix, why.fix) if entry.recovery is RecoveryKind.LIVING_MASTER else (why.fix, notes.fix)
    advice = Advice(reason, joined(fixes))
    return finding_of(entry.analysis, server.key, advice, detail=notes.cause, label=label)


def _predicted_obstacle(prospect: Prospect) -> Advice:
    """Return why a dead master is not replaced. Only the leader knows what the real attempt found."""
    if prospect.holdups:
        return Advice(prospect.holdups[0].text, prospect.holdups[0].fix)
    refusal = prospect.decided
    return Advice(refusal.reason, refusal.way) if isinstance(refusal, Refusal) else NO_ADVICE


def _server_findings(
    family: Family,
    master: Instance | None,
    servers: Iterable[Instance],
    topology: Topology,
    policy: AnalysisPolicy,
) -> Iterator[Finding]:
    roots = {tree.master_key for tree in family.trees}
    for server in servers:
        if server.exposures:
            yield exposure_finding(server)
        if master is not None and (missing := missing_channel_warning(server, master)):
            yield finding_of(_Code.EXTERNAL_SOURCE, server.key, missing, label="lacks its external channel")
        if server.last_check_outcome is CheckOutcome.UNKNOWN or policy.ignores_problems(server.key):
            continue
        if not server.is_last_check_valid:
            yield from () if server.key in roots else [unreachable_finding(server)]
        if not (seen := as_last_seen(server)).is_last_check_valid:
            continue
        if server.cluster_name == family.cluster.name:
            yield from replication_findings(seen, topology, policy)
            yield from data_findings(seen, master)
        if server.blocked_hosts:
            yield blocked_hosts_finding(server)
        if server.unverified_tables:
            cluster = family.cluster
            has_hook = policy.has_rebuild_hook(cluster.name, cluster.alias)
            yield unverified_tables_finding(server, can_copy=has_hook and server.key != cluster.master_key)


def _without_redundant(
    found: Iterable[Finding], master: Instance | None, servers: Sequence[Instance]
) -> list[Finding]:
    """Sort the findings, and keep the first for each code and server unless another one explains it."""
    serves = any(server.serves_group for server in servers)
    unique: dict[tuple[AnalysisCode, InstanceKey], Finding] = {}
    for finding in found:
        is_minority = finding.code is _Code.GROUP_QUORUM_LOST and serves  # the majority still commits
        code = _Code.GROUP_MEMBER_OFFLINE if is_minority else finding.code
        first = unique.get((code, finding.server), finding)
        unique[code, finding.server] = replace(first, code=code, label=first.label or finding.label)
    has_no_master = any(finding.consequence is Consequence.NO_MASTER for finding in unique.values())
    is_shut = master is not None and is_offline(master) and (_Code.CLOSED_MASTER, master.key) in unique
    kept = []
    for (code, key), finding in unique.items():
        is_moot = finding.consequence in (Consequence.FAILOVER, Consequence.ADVICE)
        if (has_no_master or is_shut) and is_moot:
            continue
        if explaining := [other for other in _EXPLAINS.get(code, ()) if (other, key) in unique]:
            if finding.detail and not unique[explaining[0], key].detail:
                unique[explaining[0], key] = replace(unique[explaining[0], key], detail=finding.detail)
            continue
        kept.append((code, key))
    return [unique[identity] for identity in sorted(kept, key=lambda pair: (_ORDER[pair[0]], pair[1]))]
