"""Per-cluster metrics. They are labelled with the cluster alias, which does not change on failover."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from prometheus_client.metrics_core import Metric

from api.exposition.families import gauge, gauges
from services.analysis import AnalysisCode, ReplicationAnalysis
from services.analysis.catalog import Consequence
from services.analysis.families import is_newcomer
from services.config import Settings
from services.model.advice_kinds import AdviceKind
from services.model.instance import CheckOutcome
from services.model.topology.tree import Topology
from services.monitoring.policy import MISSED_POLLS
from services.node.interface import Node
from services.planning.failover.survival import Outcome
from services.planning.fitness import is_closed
from services.recovery.failover.outlook import Outlook
from services.views.overview import ClusterLine, Overview

CLUSTERS_MAX = 500
OTHERS = "(others)"
"""The label shared by all clusters beyond ``CLUSTERS_MAX``."""
REPLICAS_MAX = 1000
"""Per-replica lag is omitted if there are more servers than this."""
_FAULT_MEANINGS = {
    AdviceKind.LOGIN: "its MySQL password no longer logs in",
    AdviceKind.STORE: "its store does not work",
}
_REPORT_DELAY_SECONDS = 2.0  # time for a poll result to reach the gateway


def cluster_families(node: Node, overview: Overview) -> Iterator[Metric]:
    topology = node.topology
    labels = _cluster_labels(topology, overview)
    faults = {(fault.kind.value, _FAULT_MEANINGS[fault.kind]): 1.0 for fault in overview.holding.faults}
    help_text = "1 for each fault of this node that would make a failover fail, unless another node leads."
    yield gauges("orchestray_node_fault", help_text, ("fault", "meaning"), faults)
    yield _writable_metric(overview.lines, labels)
    yield from _server_metrics(topology, labels, node.settings)
    yield from _finding_metrics(node.analysis, overview.lines, labels)
    # Without the store, no outlook is better than a wrong one. A fragment has no failover.
    lines = () if overview.holding.store_error else overview.lines
    outlooks = [line.outlook for line in lines if not line.cluster.is_fragment]
    held_back = {
        (labels[outlook.supposed.cluster.name], blocker.kind): 1.0
        for outlook in outlooks
        for blocker in outlook.prevented_by[:1]
    }
    help_text = "1 if the cluster would not fail over if its master died now, labelled with the main reason."
    yield gauges("orchestray_recovery_held_back", help_text, ("cluster", "reason"), held_back)
    yield _loss_outcome_metric(outlooks, labels, len(topology.instances))


def _loss_outcome_metric(outlooks: Collection[Outlook], labels: Mapping[str, str], servers: int) -> Metric:
    """Build the predicted outcomes of failures. Large fleets report only those that need manual action."""
    outcomes = {
        (labels[outlook.supposed.cluster.name], loss.kind, loss.lost, loss.outcome.value): 1.0
        for outlook in outlooks
        if labels[outlook.supposed.cluster.name] != OTHERS
        for loss in outlook.survival
        if servers <= REPLICAS_MAX or loss.outcome is Outcome.NEEDS_HUMAN
    }
    help_text = "1 for the predicted outcome of losing a server or data center now."
    return gauges("orchestray_loss_outcome", help_text, ("cluster", "kind", "lost", "outcome"), outcomes)


def _cluster_labels(topology: Topology, overview: Overview) -> Mapping[str, str]:
    """Map the name of each tree to the label of the cluster that it is shown with."""
    labels = dict.fromkeys((cluster.name for cluster in topology.clusters), OTHERS)
    for number, line in enumerate(sorted(overview.lines, key=lambda line: line.cluster.master_key)):
        label = line.cluster.alias or line.cluster.name if number < CLUSTERS_MAX else OTHERS
        labels |= dict.fromkeys((line.cluster.name, *(server.cluster_name for server in line.servers)), label)
    return labels


def _finding_metrics(
    analysis: Collection[ReplicationAnalysis], lines: Collection[ClusterLine], labels: Mapping[str, str]
) -> Iterator[Metric]:
    found = [(labels[line.cluster.name], finding) for line in lines for finding in line.verdict.findings]
    series = {
        (label, one.code.value, str(one.server), str(one.severity), one.meaning): 1.0 for label, one in found
    }
    names = ("cluster", "code", "server", "severity", "meaning")
    yield gauges("orchestray_finding", "1 for each current finding.", names, series)
    servers = {(one.code, label, one.server) for label, one in found}
    # In the master's tree, orchestrator's codes count even if the verdict words them differently.
    judged = {line.cluster.name for line in lines if not line.running}
    for entry in analysis:
        name, key = entry.cluster_details.cluster_name, entry.analyzed_instance_key
        if name in judged and not entry.skippable_due_to_downtime:
            codes = {entry.analysis, *entry.structure_analysis} - {
                AnalysisCode.NO_PROBLEM,
                AnalysisCode.ERRANT_GTID,
            }
            servers |= {(code, labels[name], key) for code in codes}
    counts = Counter((code.value, label) for code, label, _ in servers)
    help_text = "Number of servers that currently have this problem, excluding downtimed servers."
    yield gauges("orchestray_problems", help_text, ("code", "cluster"), counts)


def _writable_metric(lines: Collection[ClusterLine], labels: Mapping[str, str]) -> Metric:
    writable: dict[str, float] = {}
    for line in lines:
        label, master = labels[line.cluster.name], line.master
        is_standby = master is not None and master.is_standby and master.is_last_check_valid
        if not is_standby and not is_newcomer(line.servers):
            writable[label] = max(writable.get(label, 0.0), _takes_writes(line))
    help_text = "1 while applications can commit on the master. A working standby cluster has no value."
    return gauges("orchestray_cluster_writable", help_text, "cluster", writable)


def _takes_writes(line: ClusterLine) -> bool:
    if any(finding.consequence is Consequence.WRITES_STOPPED for finding in line.verdict.findings):
        return False
    masters = (server for server in line.servers if server is line.master or server.is_co_master)
    return any(
        server.is_last_check_valid and not (server.read_only or is_closed(server)) for server in masters
    )


def _server_metrics(topology: Topology, labels: Mapping[str, str], settings: Settings) -> Iterator[Metric]:
    ages: dict[str, float] = {}
    lags: dict[str, float] = {}
    replica_lags: dict[tuple[str, str], float] = {}
    for cluster in topology.clusters:
        label = labels[cluster.name]
        for instance in topology.instances_of(cluster):
            if instance.last_check_outcome is CheckOutcome.OK:  # failing servers are polled less often
                ages[label] = max(ages.get(label, 0.0), topology.now - instance.checked_at)
            lag = instance.effective_lag
            if lag is None or not (instance.master_key.is_server_address or instance.in_group):
                continue
            replica_lags[label, str(instance.key)] = lag
            if not instance.is_downtimed:
                lags[label] = max(lags.get(label, 0.0), lag)
    max_age = MISSED_POLLS * settings.InstancePollSeconds + _REPORT_DELAY_SECONDS
    help_text = "Age of the oldest poll result among the cluster's reachable servers."
    yield gauges("orchestray_poll_age_seconds", help_text, "cluster", ages)
    help_text = "Number of clusters with a server that has not been polled for three intervals."
    yield gauge("orchestray_unpolled_clusters", help_text, sum(age > max_age for age in ages.values()))
    help_text = "Maximum replica lag in the cluster, excluding any configured delay."
    yield gauges("orchestray_replication_lag_seconds", help_text, "cluster", lags)
    if len(topology.instances) <= REPLICAS_MAX:
        help_text = "Lag of each replica, excluding any configured delay."
        names = ("cluster", "server")
        yield gauges("orchestray_replica_lag_seconds", help_text, names, replica_lags)
