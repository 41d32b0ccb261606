"""Node metrics for leader election, polls and recoveries, including those with orchestrator's names."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from api.exposition.families import counter, gauge, gauges, histogram, summary
from services.analysis import RecoveryKind
from services.analysis.problems import PROBLEMS
from services.inspection.certificates import expiry_times
from services.model.instance import CheckOutcome
from services.monitoring.measuring.totals import FAILED, SUCCEEDED, Totals
from services.node.interface import Node
from services.planning.operations.kinds import TAKEOVERS

_RECOVERY_TYPES = (
    *(problem.code.value for problem in PROBLEMS if problem.recovery is not RecoveryKind.NONE),
    *sorted(TAKEOVERS),
)


def node_families(node: Node) -> Iterator[Metric]:
    yield from _election_metrics(node)
    yield from _poll_metrics(node)
    yield from _recovery_metrics(node.measured.totals)


def _election_metrics(node: Node) -> Iterator[Metric]:
    status, acting = node.status(), node.acting()
    info = {(status.app_version, status.hostname): 1.0}
    yield gauges("orchestray_info", "Version and host name of this node.", ("version", "host"), info)
    yield gauge("orchestray_healthy", "1 while /api/health returns 200.", status.healthy)
    yield gauge("orchestray_warnings", "Number of warnings in /api/health.", len(status.warnings))
    yield gauge("orchestray_leader", "1 on the leader.", status.is_leader)
    yield gauge("orchestray_term", "Latest leader term known to this node.", acting.term)
    lease = acting.lease_seconds if status.is_leader else 0.0
    yield gauge("orchestray_lease_seconds", "Time left on this node's leader lease.", lease)
    enabled = node.global_recoveries_enabled
    yield gauge("orchestray_recoveries_enabled", "0 while recoveries are globally disabled.", enabled)
    text = "Expiry time of the certificate in each configured file."
    yield gauges("orchestray_certificate_expiry_timestamp_seconds", text, "key", expiry_times(node.settings))
    if status.raft is not None:
        raft = status.raft
        yield gauge("orchestray_raft_members", "Number of raft members.", len(raft.peers))
        reached = "Number of raft members connected to this node, including itself."
        yield gauge("orchestray_raft_members_reached", reached, len(raft.reached))
        quorum = "1 while this raft member is part of a majority."
        yield gauge("orchestray_raft_quorum", quorum, raft.is_part_of_quorum)


def _poll_metrics(node: Node) -> Iterator[Metric]:
    topology, totals = node.topology, node.measured.totals
    polls = totals.polls
    failed = polls.total() - polls[CheckOutcome.OK.value]
    yield counter("orchestrator_discoveries_total", "Number of polls.", (), {(): polls.total()})
    yield counter("orchestrator_discovery_errors_total", "Number of failed polls.", (), {(): failed})
    yield gauge("orchestrator_instances_total", "Number of known servers.", len(topology.instances))
    yield gauge("orchestrator_clusters_total", "Number of known clusters.", len(topology.clusters))
    by_outcome = {outcome.value: polls[outcome.value] for outcome in CheckOutcome}
    yield counter("orchestray_polls_total", "Number of polls by outcome.", "outcome", by_outcome)
    yield histogram("orchestray_poll_duration_seconds", "Poll duration.", totals.poll_seconds)
    slowdown = "Time between routine polls in poll intervals. Above 1, the node lacks CPU time."
    yield gauge("orchestray_poll_slowdown", slowdown, totals.poll_slowdown)
    counts = Counter(instance.last_check_outcome.value for instance in topology.instances.values())
    yield gauges("orchestray_servers", "Number of servers by last poll outcome.", "outcome", dict(counts))


def _recovery_metrics(totals: Totals) -> Iterator[Metric]:
    """Yield the recovery metrics. Counters start at 0 so that Prometheus detects their first increase."""
    ended = {(kind, result): 0 for kind in _RECOVERY_TYPES for result in (SUCCEEDED, FAILED)}
    labels = ("type", "result")
    yield counter(
        "orchestrator_recoveries_total",
        "Number of finished recoveries and planned takeovers, across all nodes.",
        labels,
        {**ended, **totals.recoveries},
    )
    yield histogram("orchestrator_recovery_duration_seconds", "Recovery duration.", totals.recovery_seconds)
    text = "Time from last contact with a master until its successor could commit, or a takeover's pause."
    yield histogram("orchestray_write_outage_seconds", text, totals.outage_seconds)
    text = "Time that recoveries spent in each kind of step."
    yield summary("orchestray_recovery_stage_seconds", text, "stage", totals.stages, totals.stage_seconds)
    text = "Number of finished recoveries that have not been acknowledged."
    yield gauges("orchestray_recoveries_unacknowledged", text, labels, totals.unacknowledged)
