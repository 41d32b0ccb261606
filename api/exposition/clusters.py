"""Metrics of the clusters. Their label is the alias, which stays the same when another master is promoted."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from prometheus_client.metrics_core import Metric

from api.exposition.families import gauge, gauges
from services.analysis import AnalysisCode, ReplicationAnalysis
from services.config import Settings
from services.model.instance import CheckOutcome, Instance
from services.model.topology.tree import Cluster, Topology
from services.monitoring.policy import MISSED_POLLS
from services.node.interface import Node
from services.planning.failover.survival import Outcome
from services.recovery.failover.outlook import Outlook

__all__ = ["CLUSTERS_MAX", "OTHERS", "REPLICAS_MAX", "cluster_families"]

CLUSTERS_MAX = 500
OTHERS = "(others)"
"""Clusters beyond that number share this label."""
REPLICAS_MAX = 1000
"""With more servers, the lag of each is left out."""
_REPORT_DELAY_SECONDS = 2.0  # from the end of a poll until it is shown here


def cluster_families(node: Node, outlooks: Collection[Outlook]) -> Iterator[Metric]:
    topology = node.topology
    labels = _labels(topology)
    yield from _servers(topology, labels, node.settings)
    yield _problems(node.analysis, labels)
    held_back: dict[tuple[str, str], float] = {}
    for outlook in outlooks:
        if outlook.supposed.cluster.is_fragment:  # an old master, with whatever was left behind with it
            continue
        for why in outlook.prevented_by[:1]:
            held_back[labels[outlook.supposed.cluster.name], why.kind] = 1.0
    meaning = "1 for clusters whose master would not be replaced if it died now, with the main reason."
    yield gauges("orchestray_recovery_held_back", meaning, ("cluster", "reason"), held_back)
    yield _survival(outlooks, labels, len(topology.instances))


def _survival(outlooks: Collection[Outlook], labels: Mapping[str, str], servers: int) -> Metric:
    """In a large fleet, only the losses that need a human are listed."""
    found = {
        (labels[outlook.supposed.cluster.name], one.kind, one.lost, one.outcome.value): 1.0
        for outlook in outlooks
        if not outlook.supposed.cluster.is_fragment and labels[outlook.supposed.cluster.name] != OTHERS
        for one in outlook.survival
        if servers <= REPLICAS_MAX or one.outcome is Outcome.NEEDS_HUMAN
    }
    meaning = "1 for the outcome that the loss of a server or data centre would have now."
    return gauges("orchestray_loss_outcome", meaning, ("cluster", "kind", "lost", "outcome"), found)


def _labels(topology: Topology) -> Mapping[str, str]:
    """By name of the cluster."""
    return {
        cluster.name: cluster.alias or cluster.name if number < CLUSTERS_MAX else OTHERS
        for number, cluster in enumerate(topology.clusters)
    }


def _problems(analysis: Collection[ReplicationAnalysis], labels: Mapping[str, str]) -> Metric:
    found: dict[tuple[str, str], float] = {}
    for finding in analysis:
        if finding.is_downtimed or finding.skippable_due_to_downtime:
            continue
        cluster = labels.get(finding.cluster_details.cluster_name, OTHERS)
        for code in {finding.analysis, *finding.structure_analysis} - {AnalysisCode.NO_PROBLEM}:
            found[code.value, cluster] = found.get((code.value, cluster), 0) + 1
    meaning = "Servers with this finding now, without those in downtime."
    return gauges("orchestray_problems", meaning, ("code", "cluster"), found)


def _servers(topology: Topology, labels: Mapping[str, str], settings: Settings) -> Iterator[Metric]:
    writable: dict[str, float] = {}
    ages: dict[str, float] = {}
    lags: dict[str, float] = {}
    of_replicas: dict[tuple[str, str], float] = {}
    for cluster in topology.clusters:
        label = labels[cluster.name]
        if not cluster.is_fragment:
            writable[label] = max(writable.get(label, 0.0), _has_writer(cluster, topology))
        for instance in topology.instances_of(cluster):
            if instance.last_check_outcome is CheckOutcome.OK:  # others are polled less often
                ages[label] = max(ages.get(label, 0.0), topology.now - instance.checked_at)
            lag = _lag(instance)
            if lag is None:
                continue
            of_replicas[label, str(instance.key)] = lag
            if not instance.is_downtimed:
                lags[label] = max(lags.get(label, 0.0), lag)
    late = MISSED_POLLS * settings.InstancePollSeconds + _REPORT_DELAY_SECONDS
    meaning = "1 while the master is reachable and writable."
    yield gauges("orchestray_cluster_writable", meaning, "cluster", writable)
    meaning = "Time since the oldest of the last polls of reachable servers."
    yield gauges("orchestray_poll_age_seconds", meaning, "cluster", ages)
    meaning = "Clusters with a server that was not polled for three intervals."
    yield gauge("orchestray_unpolled_clusters", meaning, sum(age > late for age in ages.values()))
    meaning = "The largest lag of a replica, beyond its configured delay."
    yield gauges("orchestray_replication_lag_seconds", meaning, "cluster", lags)
    if len(topology.instances) <= REPLICAS_MAX:
        meaning = "Lag of each replica, beyond its configured delay."
        names = ("cluster", "server")
        yield gauges("orchestray_replica_lag_seconds", meaning, names, of_replicas)


def _has_writer(cluster: Cluster, topology: Topology) -> float:
    master = topology.instances.get(cluster.master_key)
    return float(master is not None and master.last_check_outcome is CheckOutcome.OK and not master.read_only)


def _lag(instance: Instance) -> float | None:
    """None for a server that does not replicate."""
    seconds = instance.replication_lag_seconds
    if seconds is None or not instance.master_key.names_a_server:
        return None
    return float(max(0, seconds - instance.sql_delay_seconds))
