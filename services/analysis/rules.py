"""Applies the rules that find what is wrong with a cluster. No two report the same code for one server.

The rules that need only a server and its replicas have run already, for `services.analysis.report`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from services.analysis.catalog import CATALOG, Consequence, Severity
from services.analysis.codes import AnalysisCode, RecoveryKind
from services.analysis.external_sources import missing_channel_warning
from services.analysis.families import Family
from services.analysis.finding import Finding, finding_of
from services.analysis.groups import group_findings
from services.analysis.master_findings import (
    detached_findings,
    lone_fragment_findings,
    read_only_findings,
    semi_sync_findings,
    unreachable_master_finding,
)
from services.analysis.outlook_findings import NO_PROSPECT, Prospect, held_back_findings, successor_findings
from services.analysis.policy import AnalysisPolicy
from services.analysis.report import ReplicationAnalysis
from services.analysis.restart_findings import restart_findings
from services.analysis.routing_findings import routing_findings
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
from services.model.advice import NO_ADVICE, Advice, joined, merged
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.poll_timeouts import as_last_seen, is_stalled
from services.model.topology.tree import Topology
from services.planning.fitness import is_offline
from services.planning.plan import Refusal

_Code = AnalysisCode
Entries = Mapping[InstanceKey, ReplicationAnalysis]


def apply_rules(
    family: Family,
    topology: Topology,
    entries: Entries,
    policy: AnalysisPolicy,
    prospect: Prospect = NO_PROSPECT,
) -> Iterator[Finding]:
    servers, master = family.servers(topology), topology.instances.get(family.cluster.master_key)
    if not family.cluster.is_fragment:
        yield from _entry_findings(family, topology.instances_of(family.cluster), entries, prospect)
    yield from _server_findings(family, master, topology, entries, policy)
    if master is None or master.last_check_outcome is CheckOutcome.UNKNOWN:
        return
    lost = {
        server.key: found for server in servers if (found := _listed(entries, server, _Code.LOST_REPLICA))
    }
    yield from detached_findings(family, master, topology, policy, lost)
    yield from routing_findings(master, servers)
    yield from restart_findings(master, [peer for peer in servers if not policy.ignores_problems(peer.key)])
    yield from _writer_findings(family, master, servers, topology, entries)
    if (master.is_last_check_valid or is_stalled(master)) and not is_offline(master):
        yield from (*successor_findings(master, servers, prospect), *held_back_findings(master, prospect))
        yield from login_findings(master) if policy.tests_logins_of(family.cluster) else ()


def _listed(entries: Entries, server: Instance, code: AnalysisCode) -> Finding | None:
    """Return the finding with this code from the server's entry."""
    findings = entries[server.key].findings if server.key in entries else ()
    return next((finding for finding in findings if finding.code is code), None)


def _writer_findings(
    family: Family, master: Instance, servers: tuple[Instance, ...], topology: Topology, entries: Entries
) -> Iterator[Finding]:
    """Yield what keeps the root of a cluster from taking writes safely."""
    entry = entries.get(master.key)
    row = CATALOG.get(entry.analysis) if entry is not None else None
    has_failed = (
        not master.is_last_check_valid and row is not None and row.consequence.severity is Severity.CRITICAL
    )
    if family.cluster.is_fragment:
        yield from () if has_failed else lone_fragment_findings(master, servers)
        return
    if not (master.is_last_check_valid or has_failed):
        yield unreachable_master_finding(master)
    if master.is_last_check_valid and master.read_only:
        is_listed = entry is not None and _Code.NO_WRITEABLE_MASTER in entry.structure_analysis
        yield from read_only_findings(
            master, servers, topology, entry.remedy if entry and is_listed else NO_ADVICE
        )
    elif (master.is_last_check_valid or is_stalled(master)) and not master.read_only:
        lacks_replicas = _listed(entries, master, _Code.COMMITS_BLOCKED) is not None
        yield from semi_sync_findings(master, topology, lacks_replicas=lacks_replicas)


def _entry_findings(
    family: Family, servers: Sequence[Instance], entries: Entries, prospect: Prospect
) -> Iterator[Finding]:
    """Yield the findings of the entries in the master's tree. Other roots have `detached_findings`."""
    others = {tree.master_key for tree in family.detached}
    has_co_masters = any(server.is_co_master for server in servers)
    for server in servers:
        if (entry := entries.get(server.key)) is None:
            continue
        # A replaced co-master stays in the tree, and its entry lasts until the next analysis.
        is_outdated = entry.is_co_master and not has_co_masters
        if entry.analysis in CATALOG and entry.analysis not in entry.structure_analysis and not is_outdated:
            yield _failure_finding(
                server, entry, prospect if server.key == family.cluster.master_key else NO_PROSPECT
            )
        yield from (finding for finding in entry.findings if finding.server not in others)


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
        return prospect.holdups[0]
    refusal = prospect.decided
    return Advice(refusal.reason, refusal.way) if isinstance(refusal, Refusal) else NO_ADVICE


def _server_findings(
    family: Family,
    master: Instance | None,
    topology: Topology,
    entries: Entries,
    policy: AnalysisPolicy,
) -> Iterator[Finding]:
    servers, roots = family.servers(topology), {tree.master_key for tree in family.trees}
    has_majority = any(server.serves_group for server in servers)
    for server in servers:
        if server.exposures:
            yield exposure_finding(server)
        is_in_tree = server.cluster_name == family.cluster.name
        has_worse_channel = is_in_tree and _listed(entries, server, _Code.EXTERNAL_SOURCE)
        if (
            master is not None
            and not has_worse_channel
            and (missing := missing_channel_warning(server, master))
        ):
            yield finding_of(_Code.EXTERNAL_SOURCE, server.key, missing, label="lacks its external channel")
        if is_in_tree and server.last_check_outcome is not CheckOutcome.UNKNOWN:
            yield from group_findings(
                server,
                topology,
                has_majority=has_majority,
                is_ignored=policy.ignores_problems(server.key),
                is_analysed=not (family.cluster.is_fragment or policy.ignores_hostname(server.key.hostname)),
            )
        if server.last_check_outcome is CheckOutcome.UNKNOWN or policy.ignores_problems(server.key):
            continue
        if not server.is_last_check_valid:
            yield from () if server.key in roots else [unreachable_finding(server)]
        if not (seen := as_last_seen(server)).is_last_check_valid:
            continue
        if is_in_tree:
            yield from replication_findings(seen, topology, policy)
            yield from data_findings(seen, master)
        if server.blocked_hosts:
            yield blocked_hosts_finding(server)
        if server.unverified_tables:
            cluster = family.cluster
            has_hook = policy.has_rebuild_hook(cluster.name, cluster.alias)
            yield unverified_tables_finding(server, can_copy=has_hook and server.key != cluster.master_key)
