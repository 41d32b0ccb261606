"""Per-cluster metrics. They are labelled with the cluster alias, which does not change on failover."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from prometheus_client.metrics_core import Metric

from api.exposition.families import gauge, gauges
from services.analysis import AnalysisCode, ReplicationAnalysis
from services.config import Settings
from services.model.instance import CheckOutcome
from services.model.topology.tree import Cluster, Topology
from services.monitoring.policy import MISSED_POLLS
from services.node.interface import Node
from services.planning.failover.survival import Outcome
from services.planning.fitness import is_closed
from services.recovery.failover.outlook import Outlook
from services.views.servers import effective_lag

__all__ = ["CLUSTERS_MAX", "OTHERS", "REPLICAS_MAX", "cluster_families"]

CLUSTERS_MAX = 500
OTHERS = "(others)"
"""The label shared by all clusters beyond ``CLUSTERS_MAX``."""
REPLICAS_MAX = 1000
"""Per-replica lag is omitted if there are more servers than this."""
_REPORT_DELAY_SECONDS = 2.0  # time for a poll result to reach the gateway


def cluster_families(node: Node, outlooks: Collection[Outlook]) -> Iterator[Metric]:
    topology = node.topology
    labels = _cluster_labels(topology)
    yield from _server_metrics(topology, labels, node.settings)
    yield _problems_metric(node.analysis, labels)
    held_back: dict[tuple[str, str], float] = {}
    for outlook in outlooks:
        if outlook.supposed.cluster.is_fragment:  # a former master and any replicas left with it
            continue
        for blocker in outlook.prevented_by[:1]:
            held_back[labels[outlook.supposed.cluster.name], blocker.kind] = 1.0
    help_text = "1 if the cluster would not fail over if its master died now, labelled with the main reason."
    yield gauges("orchestray_recovery_held_back", help_text, ("cluster", "reason"), held_back)
    yield _loss_outcome_metric(outlooks, labels, len(topology.instances))


def _loss_outcome_metric(outlooks: Collection[Outlook], labels: Mapping[str, str], servers: int) -> Metric:
    """Build the predicted outcomes of failures. Large fleets report only those that need manual action."""
    outcomes = {
        (labels[outlook.supposed.cluster.name], loss.kind, loss.lost, loss.outcome.value): 1.0
        for outlook in outlooks
        if not outlook.supposed.cluster.is_fragment and labels[outlook.supposed.cluster.name] != OTHERS
        for loss in outlook.survival
        if servers <= REPLICAS_MAX or loss.outcome is Outcome.NEEDS_HUMAN
    }
    help_text = "1 for the predicted outcome of losing a server or data center now."
    return gauges("orchestray_loss_outcome", help_text, ("cluster", "kind", "lost", "outcome"), outcomes)


def _cluster_labels(topology: Topology) -> Mapping[str, str]:
    return {
        cluster.name: cluster.alias or cluster.name if number < CLUSTERS_MAX else OTHERS
        for number, cluster in enumerate(topology.clusters)
    }


def _problems_metric(analysis: Collection[ReplicationAnalysis], labels: Mapping[str, str]) -> Metric:
    counts: dict[tuple[str, str], float] = {}
    for finding in analysis:
        if finding.is_downtimed or finding.skippable_due_to_downtime:
            continue
        cluster = labels.get(finding.cluster_details.cluster_name, OTHERS)
        for code in {finding.analysis, *finding.structure_analysis} - {AnalysisCode.NO_PROBLEM}:
            counts[code.value, cluster] = counts.get((code.value, cluster), 0) + 1
    help_text = "Number of servers that currently have this problem, excluding downtimed servers."
    return gauges("orchestray_problems", help_text, ("code", "cluster"), counts)


def _server_metrics(topology: Topology, labels: Mapping[str, str], settings: Settings) -> Iterator[Metric]:
    writable: dict[str, float] = {}
    ages: dict[str, float] = {}
    lags: dict[str, float] = {}
    replica_lags: dict[tuple[str, str], float] = {}
    for cluster in topology.clusters:
        label = labels[cluster.name]
        if not cluster.is_fragment:
            writable[label] = max(writable.get(label, 0.0), _has_writable_master(cluster, topology))
        for instance in topology.instances_of(cluster):
            if instance.last_check_outcome is CheckOutcome.OK:  # failing servers are polled less often
                ages[label] = max(ages.get(label, 0.0), topology.now - instance.checked_at)
            lag = effective_lag(instance)
            if lag is None or not instance.master_key.is_server_address:
                continue
            replica_lags[label, str(instance.key)] = lag
            if not instance.is_downtimed:
                lags[label] = max(lags.get(label, 0.0), lag)
    max_age = MISSED_POLLS * settings.InstancePollSeconds + _REPORT_DELAY_SECONDS
    help_text = "1 while the master is reachable and writable, and no setting keeps applications out."
    yield gauges("orchestray_cluster_writable", help_text, "cluster", writable)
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


def _has_writable_master(cluster: Cluster, topology: Topology) -> float:
    master = topology.instances.get(cluster.master_key)
    if master is None or master.last_check_outcome is not CheckOutcome.OK:
        return 0.0
    return float(not master.read_only and not is_closed(master))
