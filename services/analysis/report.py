"""Analyses a snapshot and returns one entry for each server that has a problem or a structure warning."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from services.analysis.catalog import Severity, severity_of
from services.analysis.codes import AnalysisCode, Emergency, RecoveryKind
from services.analysis.evidence import evaluate_evidence, format_obstacle
from services.analysis.facts import Facts, collect_facts
from services.analysis.finding import Finding, finding_of
from services.analysis.gaps import LISTED_ONLY, collect_warnings
from services.analysis.groups import with_stale_replicas
from services.analysis.living_masters import refine_problem
from services.analysis.master_findings import fallback_finding, fragment_advice
from services.analysis.outages import outage_advice
from services.analysis.policy import AnalysisPolicy
from services.analysis.problems import NO_PROBLEM, Problem, as_disputed, match_problem
from services.analysis.restored_masters import with_write_gate
from services.analysis.server_findings import data_findings, replication_findings
from services.analysis.stranded_servers import former_master_warning, master_of
from services.analysis.structure import structure_findings, structure_problems_of
from services.model.advice import NO_ADVICE, Advice, joined
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.cluster_record import Place, WriteState
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Topology
from services.model.value import Value

_REBUILD_CODES = (AnalysisCode.DEPOSED_MASTER, AnalysisCode.LOST_REPLICA)
_NO_DISPUTES: Mapping[InstanceKey, tuple[str, ...]] = {}


class ClusterDetails(Value, frozen=True, kw_only=True):
    """The cluster of an analysed server, with the field names of the HTTP API."""

    cluster_name: str
    cluster_alias: str
    cluster_domain: str
    has_automated_master_recovery: bool = False
    has_automated_intermediate_master_recovery: bool = False
    count_instances: int = 0  # not filled in by the analysis
    heuristic_lag: int = 0
    cluster_id: str = ""  # not in orchestrator; stays the same when the master changes
    is_fragment: bool = False  # not in orchestrator


class ReplicationAnalysis(Value, frozen=True, kw_only=True):
    """The finding for one server, with the HTTP API's field names. The last group is not in orchestrator."""

    analyzed_instance_key: InstanceKey
    analyzed_instance_master_key: InstanceKey
    cluster_details: ClusterDetails
    analyzed_instance_data_center: str
    analyzed_instance_region: str
    analyzed_instance_physical_environment: str
    analyzed_instance_binlog_coordinates: BinlogCoordinates
    """The coordinates at the time of the analysis. The server may have advanced since."""
    is_master: bool
    is_replication_group_member: bool
    is_co_master: bool
    last_check_valid: bool
    last_check_partial_success: bool
    count_replicas: int
    count_valid_replicas: int
    count_valid_replicating_replicas: int
    count_replicas_failing_to_connect_to_master: int
    count_downtimed_replicas: int
    replication_depth: int
    replicas: tuple[InstanceKey, ...]
    is_failing_to_connect_to_master: bool
    analysis: AnalysisCode
    description: str
    structure_analysis: tuple[AnalysisCode, ...]
    is_downtimed: bool
    is_replicas_downtimed: bool
    downtime_end_timestamp: str
    is_binlog_server: bool
    pseudo_gtid_immediate_topology: bool
    oracle_gtid_immediate_topology: bool
    mariadb_gtid_immediate_topology: bool
    binlog_server_immediate_topology: bool
    semi_sync_master_enabled: bool
    semi_sync_master_status: bool
    semi_sync_master_wait_for_replica_count: int
    semi_sync_master_clients: int
    count_semi_sync_replicas_enabled: int
    count_logging_replicas: int
    count_statement_based_logging_replicas: int
    count_mixed_based_logging_replicas: int
    count_row_based_logging_replicas: int
    count_distinct_major_versions_logging_replicas: int
    count_delayed_replicas: int
    count_lagging_replicas: int
    is_actionable_recovery: bool = False  # as in orchestrator, not set in listings
    processing_node_hostname: str = ""
    processing_node_token: str = ""
    count_additional_agreeing_nodes: int = 0
    start_active_period: str = ""
    skippable_due_to_downtime: bool
    gtid_mode: str
    min_replica_gtid_mode: str
    max_replica_gtid_mode: str
    max_replica_gtid_errant: str
    command_hint: str = ""
    is_read_only: bool

    actionable: bool
    """Whether the problem requires a recovery and the evidence is complete (`services.analysis.evidence`)."""
    reasons: tuple[str, ...]
    """The facts behind the finding, and any evidence that is still missing for a recovery."""
    obstacles: tuple[Advice, ...]
    """The reasons why no recovery is started."""
    severity: Severity
    emergency: Emergency
    is_detected: bool
    """Whether a failure detection is recorded and the detection hooks are run."""
    recovery: RecoveryKind
    evidence: tuple[Advice, ...] = ()
    """The part of ``reasons`` that describes the problem itself."""
    remedy: Advice = NO_ADVICE
    """The part of ``reasons`` that says how to end an outage."""

    findings: tuple[Finding, ...] = ()
    """The findings behind the structure warnings, which become part of the verdict."""

    def with_obstacle(self, obstacle: Advice) -> ReplicationAnalysis:
        return replace(
            self, reasons=(*self.reasons, format_obstacle(obstacle)), obstacles=(*self.obstacles, obstacle)
        )

    @property
    def text(self) -> str:
        """The code that the client prints: the problem if there is one, else the first structure warning."""
        if self.analysis is AnalysisCode.NO_PROBLEM and self.structure_analysis:
            return self.structure_analysis[0].value
        return self.analysis.value


def analyze(
    topology: Topology,
    policy: AnalysisPolicy,
    include_no_problem: bool = False,
    *,
    failed_witnesses: Collection[InstanceKey] = frozenset(),
    disputed: Mapping[InstanceKey, tuple[str, ...]] = _NO_DISPUTES,
) -> tuple[ReplicationAnalysis, ...]:
    """Analyse every server. Sort the findings: masters first, then cluster roots, then by replica count.

    ``failed_witnesses`` are the servers to which a replica could not reconnect after an IO thread restart.
    ``disputed`` maps each master whose death no raft majority confirms to the members' observations.
    ``include_no_problem`` also lists servers without a finding, except those that
    ``ReduceReplicationAnalysisCount`` omits.
    """
    return sort_findings(
        analyze_instances(
            topology.instances.values(),
            topology,
            policy,
            include_no_problem,
            failed_witnesses=failed_witnesses,
            disputed=disputed,
        )
    )


def sort_findings(findings: Iterable[ReplicationAnalysis]) -> tuple[ReplicationAnalysis, ...]:
    return tuple(sorted(findings, key=_sort_key))


def analyze_instances(
    instances: Iterable[Instance],
    topology: Topology,
    policy: AnalysisPolicy,
    include_no_problem: bool = False,
    *,
    failed_witnesses: Collection[InstanceKey] = frozenset(),
    disputed: Mapping[InstanceKey, tuple[str, ...]] = _NO_DISPUTES,
) -> Iterator[ReplicationAnalysis]:
    """Analyse only the given instances, as `analyze` does. The result depends on them and their replicas."""
    for instance in instances:
        if policy.ignores_hostname(instance.key.hostname) or _is_unpolled(instance, topology):
            continue
        replicas = tuple(
            replica for replica in topology.replicas_of(instance.key) if not _is_unpolled(replica, topology)
        )
        facts = collect_facts(instance, replicas, policy, failed_witness=instance.key in failed_witnesses)
        gaps = collect_warnings(facts, topology, policy)
        if policy.reduce_analysis_count and not gaps and _can_skip_analysis(facts):
            continue
        problem, structure = refine_problem(match_problem(facts), facts), structure_problems_of(facts)
        problem = with_stale_replicas(with_write_gate(problem, facts, topology), facts, topology)
        if instance.is_being_rebuilt and not replicas:
            # During the copy, the server has no source and restarts, so it looks like a failed master.
            problem, structure = NO_PROBLEM, ()
            gaps = [gap for gap in gaps if gap.code in _REBUILD_CODES]
        if problem.code is AnalysisCode.DEAD_MASTER_WITHOUT_REPLICAS and _is_replaced(instance, topology):
            problem, structure = NO_PROBLEM, ()
            gaps = [finding_of(AnalysisCode.LOST_REPLICA, instance.key, former_master_warning(instance))]
        if instance.key in disputed:
            problem = as_disputed(problem, disputed[instance.key])
        codes = [gap.code for gap in gaps]
        if AnalysisCode.DEPOSED_MASTER in codes:  # a deposed master is meant to be read-only
            structure = tuple(code for code in structure if code is not AnalysisCode.NO_WRITEABLE_MASTER)
        structure = tuple(dict.fromkeys((*structure, *codes)))
        if problem is not NO_PROBLEM or structure or include_no_problem:
            yield _build_finding(facts, problem, structure, gaps, topology=topology, policy=policy)


def _is_replaced(root: Instance, topology: Topology) -> bool:
    """Return whether a failover has left the server behind, and its cluster has another master."""
    master = master_of(root, topology) if topology.is_live else None
    return master is not None and master.cluster_name != root.cluster_name


def _severity(
    server: Instance, codes: tuple[AnalysisCode, ...], cluster: ClusterDetails, topology: Topology
) -> Severity:
    """Return the entry's severity. What a failover has left behind matters only if it accepts writes."""
    if not cluster.is_fragment or not _is_replaced(server, topology):
        return severity_of(codes)
    is_writer = server.is_last_check_valid and not server.read_only and not server.is_replica
    return Severity.CRITICAL if is_writer else Severity.WARNING


def _is_unpolled(instance: Instance, topology: Topology) -> bool:
    """Return whether no check has completed yet, or none ever succeeded and the server has no replicas."""
    if not topology.is_live:
        return False
    is_only_a_name = was_never_polled(instance) and not topology.replicas_of(instance.key)
    return is_only_a_name or instance.last_check_outcome is CheckOutcome.UNKNOWN


def _can_skip_analysis(facts: Facts) -> bool:
    record = facts.instance.cluster_record
    if facts.is_read_only_master and (record.writes is WriteState.WRITABLE or len(record.members) > 1):
        return False  # a master that started or was promoted read-only is an outage even without replicas
    if any(member.baseline.place is Place.UNKNOWN for member in record.members):
        return False  # its only replica may have become a second writer
    return facts.count_replicas == 0 and facts.is_valid and not facts.is_failing_to_connect


def _sort_key(entry: ReplicationAnalysis) -> tuple[bool, bool, int, InstanceKey]:
    is_top = str(entry.analyzed_instance_key) == entry.cluster_details.cluster_name
    return not entry.is_master, not is_top, -entry.count_replicas, entry.analyzed_instance_key


def _build_finding(
    facts: Facts,
    problem: Problem,
    structure: tuple[AnalysisCode, ...],
    gaps: list[Finding],
    *,
    topology: Topology,
    policy: AnalysisPolicy,
) -> ReplicationAnalysis:
    instance = facts.instance
    details = _cluster_details(instance, topology, policy)
    assessed = evaluate_evidence(problem, facts, details.is_fragment)
    is_top = str(instance.key) == details.cluster_name and not details.is_fragment
    # A semi-sync repair does not make a read-only master writable.
    is_handled = assessed.actionable and problem.recovery is not RecoveryKind.LOCKED_SEMI_SYNC
    is_advised = not facts.is_valid and AnalysisCode.COMMITS_BLOCKED in structure
    needs_remedy = is_top and not (is_handled or is_advised or facts.is_group_member)
    remedy = outage_advice(facts, topology) if needs_remedy else NO_ADVICE
    is_replicas_downtimed = problem.is_skipped_with_replicas and facts.count_downtimed == facts.count_replicas
    findings = [*structure_findings(structure, instance.key), *gaps]
    # Structure advice would distract from a failure, or from the remedy for an outage.
    is_calm = problem is NO_PROBLEM and not remedy
    texts = [finding.advice for finding in (findings if is_calm else gaps)]
    texts += _related_advice(structure if is_calm else [problem.code], facts, topology, policy)
    return ReplicationAnalysis(
        analyzed_instance_key=instance.key,
        analyzed_instance_master_key=instance.master_key,
        cluster_details=details,
        analyzed_instance_data_center=instance.data_center,
        analyzed_instance_region=instance.region,
        analyzed_instance_physical_environment=instance.physical_environment,
        analyzed_instance_binlog_coordinates=instance.self_coordinates,
        is_master=facts.is_master,
        is_replication_group_member=facts.is_group_member,
        is_co_master=facts.is_co_master,
        last_check_valid=facts.is_valid,
        last_check_partial_success=instance.last_check_partial_success,
        count_replicas=facts.count_replicas,
        count_valid_replicas=facts.count_valid,
        count_valid_replicating_replicas=facts.count_replicating,
        count_replicas_failing_to_connect_to_master=facts.count_failing,
        count_downtimed_replicas=facts.count_downtimed,
        replication_depth=instance.replication_depth,
        replicas=tuple(replica.key for replica in facts.replicas),
        is_failing_to_connect_to_master=facts.is_failing_to_connect,
        analysis=problem.code,
        description=joined(gap.advice for gap in gaps)
        if gaps and problem is NO_PROBLEM
        else problem.description,
        structure_analysis=structure,
        is_downtimed=instance.is_downtimed,
        is_replicas_downtimed=is_replicas_downtimed,
        downtime_end_timestamp=instance.downtime_end_timestamp,
        is_binlog_server=facts.is_binlog_server,
        pseudo_gtid_immediate_topology=instance.using_pseudo_gtid,
        oracle_gtid_immediate_topology=facts.all_oracle_gtid,
        mariadb_gtid_immediate_topology=facts.all_mariadb_gtid,
        binlog_server_immediate_topology=facts.all_binlog_servers,
        semi_sync_master_enabled=instance.semi_sync_master_enabled,
        semi_sync_master_status=instance.semi_sync_master_status,
        semi_sync_master_wait_for_replica_count=instance.semi_sync_master_wait_count,
        semi_sync_master_clients=instance.semi_sync_master_clients,
        count_semi_sync_replicas_enabled=facts.count_semi_sync,
        count_logging_replicas=facts.count_logging,
        count_statement_based_logging_replicas=facts.count_statement,
        count_mixed_based_logging_replicas=facts.count_mixed,
        count_row_based_logging_replicas=facts.count_row,
        count_distinct_major_versions_logging_replicas=facts.count_major_versions,
        count_delayed_replicas=facts.count_delayed,
        count_lagging_replicas=facts.count_lagging,
        processing_node_hostname=policy.processing_node_hostname,
        processing_node_token=policy.processing_node_token,
        skippable_due_to_downtime=instance.is_downtimed or is_replicas_downtimed,
        gtid_mode=instance.gtid_mode,
        min_replica_gtid_mode=facts.min_gtid_mode,
        max_replica_gtid_mode=facts.max_gtid_mode,
        max_replica_gtid_errant=facts.max_gtid_errant,
        is_read_only=instance.read_only,
        actionable=assessed.actionable,
        reasons=(
            *assessed.observations,
            *map(format_obstacle, assessed.obstacles),
            *problem.facts,
            *filter(None, dict.fromkeys((*texts, remedy))),
        ),
        findings=tuple(finding for finding in findings if finding.code not in LISTED_ONLY),
        obstacles=assessed.obstacles,
        severity=_severity(instance, (problem.code, *structure), details, topology),
        emergency=problem.emergency,
        is_detected=problem.is_detected and not instance.maintenance,
        recovery=problem.recovery,
        evidence=(*map(Advice, assessed.observations), *problem.facts),
        remedy=remedy,
    )


def _related_advice(
    codes: Collection[AnalysisCode], facts: Facts, topology: Topology, policy: AnalysisPolicy
) -> Iterator[Advice]:
    """Explain orchestrator's codes by the verdict's rules, which are more exact or name another server."""
    server, cluster = facts.instance, topology.cluster_of(facts.instance.key)
    if AnalysisCode.ERRANT_GTID in codes:
        yield from (found.advice for replica in facts.replicas for found in data_findings(replica, server))
    if AnalysisCode.FIRST_TIER_REPLICA_FAILING_TO_CONNECT_TO_MASTER in codes:
        yield from (found.advice for found in replication_findings(server, topology, policy))
    if AnalysisCode.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS in codes:
        yield fallback_finding(server, facts.replicas).advice
    if AnalysisCode.NO_WRITEABLE_MASTER in codes and cluster is not None and cluster.is_fragment:
        yield fragment_advice(server, cluster, topology, policy)


def _cluster_details(instance: Instance, topology: Topology, policy: AnalysisPolicy) -> ClusterDetails:
    cluster = topology.cluster_of(instance.key)
    assert cluster is not None, f"{instance.key} is in no cluster"
    return ClusterDetails(
        cluster_name=cluster.name,
        cluster_alias=cluster.alias,
        cluster_domain=cluster.domain or cluster.name,  # as in orchestrator
        has_automated_master_recovery=policy.recovers_master(cluster.name, cluster.alias),
        has_automated_intermediate_master_recovery=policy.recovers_intermediate_master(
            cluster.name, cluster.alias
        ),
        cluster_id=cluster.id,
        is_fragment=cluster.is_fragment,
    )


def seconds_after_downtime(finding: ReplicationAnalysis, unix_now: float) -> int:
    """Return the seconds since the downtime ended, or 0 if there is none or its end cannot be parsed.

    As in orchestrator, the result is negative during the downtime.
    """
    if not finding.is_downtimed:
        return 0
    try:
        end = datetime.fromisoformat(finding.downtime_end_timestamp.removesuffix("Z"))
    except ValueError:
        return 0
    return int(unix_now - end.replace(tzinfo=end.tzinfo or UTC).timestamp())
