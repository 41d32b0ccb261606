"""Metrics of the node: the election, its polls, the recoveries, and the names that orchestrator has."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from api.exposition.families import counter, gauge, gauges, histogram, summary
from services.analysis import RecoveryKind
from services.analysis.problems import PROBLEMS
from services.model.instance import CheckOutcome
from services.monitoring.measuring.totals import FAILED, SUCCEEDED, Totals
from services.node.certificates import expiry_times
from services.node.interface import Node
from services.planning.operations.kinds import TAKEOVERS

__all__ = ["node_families"]

_KINDS = (
    *(problem.code.value for problem in PROBLEMS if problem.recovery is not RecoveryKind.NONE),
    *sorted(TAKEOVERS),
)
"""Of recoveries."""


def node_families(node: Node) -> Iterator[Metric]:
    yield from _election(node)
    yield from _polls(node)
    yield from _recoveries(node.measured.totals)


def _election(node: Node) -> Iterator[Metric]:
    status, acting = node.status(), node.acting()
    info = {(status.app_version, status.hostname): 1.0}
    yield gauges("orchestray_info", "Version and host name of this node.", ("version", "host"), info)
    yield gauge("orchestray_healthy", "1 while /api/health answers 200.", status.healthy)
    yield gauge("orchestray_warnings", "Number of Warnings of /api/health.", len(status.warnings))
    yield gauge("orchestray_leader", "1 on the leader.", status.is_leader)
    yield gauge("orchestray_term", "Term of the leader, as far as this one knows.", acting.term)
    lease = acting.lease_seconds if status.is_leader else 0.0
    yield gauge("orchestray_lease_seconds", "How long this node may act without a renewal.", lease)
    enabled = node.global_recoveries_enabled
    yield gauge("orchestray_recoveries_enabled", "0 while recoveries are globally disabled.", enabled)
    meaning = "When the certificate in each configured file expires."
    yield gauges(
        "orchestray_certificate_expiry_timestamp_seconds", meaning, "key", expiry_times(node.settings)
    )
    if status.raft is not None:
        raft = status.raft
        yield gauge("orchestray_raft_members", "Number of raft members.", len(raft.peers))
        reached = "Number of raft members that this one is connected to, with itself."
        yield gauge("orchestray_raft_members_reached", reached, len(raft.reached))
        quorum = "1 while this raft member is part of a majority."
        yield gauge("orchestray_raft_quorum", quorum, raft.is_part_of_quorum)


def _polls(node: Node) -> Iterator[Metric]:
    topology, totals = node.topology, node.measured.totals
    polls = totals.polls
    failed = polls.total() - polls[CheckOutcome.OK.value]
    yield counter("orchestrator_discoveries_total", "Polls.", (), {(): polls.total()})
    yield counter("orchestrator_discovery_errors_total", "Polls that failed.", (), {(): failed})
    yield gauge("orchestrator_instances_total", "Known servers.", len(topology.instances))
    yield gauge("orchestrator_clusters_total", "Known clusters.", len(topology.clusters))
    by_outcome = {outcome.value: polls[outcome.value] for outcome in CheckOutcome}
    yield counter("orchestray_polls_total", "Polls by how they ended.", "outcome", by_outcome)
    yield histogram("orchestray_poll_duration_seconds", "Time that polls took.", totals.poll_seconds)
    now = Counter(instance.last_check_outcome.value for instance in topology.instances.values())
    yield gauges("orchestray_servers", "Servers by how their last poll ended.", "outcome", dict(now))


def _recoveries(totals: Totals) -> Iterator[Metric]:
    """Each series is there from the beginning: else its first increase would not be seen as one."""
    ended = {(kind, result): 0 for kind in _KINDS for result in (SUCCEEDED, FAILED)}
    labels = ("type", "result")
    yield counter(
        "orchestrator_recoveries_total",
        "Recoveries and planned takeovers that have ended, on any node.",
        labels,
        {**ended, **totals.recoveries},
    )
    yield histogram("orchestrator_recovery_duration_seconds", "Time they took.", totals.recovery_seconds)
    meaning = (
        "From the last good contact with a master until its successor could commit; or a takeover's pause."
    )
    yield histogram("orchestray_write_outage_seconds", meaning, totals.outage_seconds)
    meaning = "Time that recoveries spent in each kind of step."
    yield summary("orchestray_recovery_stage_seconds", meaning, "stage", totals.stages, totals.stage_seconds)
    meaning = "Recoveries that have ended and are not acknowledged."
    yield gauges("orchestray_recoveries_unacknowledged", meaning, labels, totals.unacknowledged)
