"""Determines the health of a cluster, with a sentence that explains the problem."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from services.analysis import AnalysisCode, RecoveryKind, ReplicationAnalysis
from services.analysis.severity import Severity
from services.host.times import add_seconds
from services.model.commit_wait import is_waiting_for_ack
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, Recovery
from services.model.topology.tree import Cluster
from services.views.headline import Health
from services.views.outcomes import is_failover, is_planned
from services.views.servers import ServerStatus, StatusContext, effective_lag
from services.views.succession import FailoverPrediction
from services.views.words import ShortNames, capitalize_first, format_time_of_day, pluralize, shorten_message

__all__ = ["ClusterFacts", "State", "cluster_state", "max_lag"]

_EVIDENCE_WAIT_SECONDS = 5.0
_BLOCKING = (
    AnalysisCode.LOCKED_SEMI_SYNC_MASTER,
    AnalysisCode.MASTER_WITH_STUCK_COMMITS,
    AnalysisCode.MASTER_CUT_OFF_FROM_REPLICAS,
)


@dataclass(frozen=True, slots=True)
class State:
    health: Health
    sentence: str = ""
    recovery_uid: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    cluster: Cluster
    servers: Sequence[Instance]
    """The cluster's servers, including old masters that a failover detached."""
    master: Instance | None
    statuses: Mapping[InstanceKey, ServerStatus]
    succession: FailoverPrediction
    recoveries: Sequence[Recovery]
    """The cluster's running and unacknowledged recoveries, newest first."""
    about: StatusContext
    name: ShortNames

    @property
    def finding(self) -> ReplicationAnalysis | None:
        return self.about.findings.get(self.cluster.master_key)


def cluster_state(facts: ClusterFacts) -> State:
    """Return the most severe state that applies to the cluster."""
    return next(_applicable_states(facts), State(Health.HEALTHY))


def _applicable_states(facts: ClusterFacts) -> Iterator[State]:
    yield from _recovering_states(facts)
    yield from _no_master_states(facts)
    yield from _unusable_master_states(facts)
    downtime = list(_downtime_states(facts))
    if not facts.succession.is_able and not downtime:
        text = f"If the master died, no replica could be promoted: {facts.succession.reason}."
        yield State(Health.NO_SUCCESSOR, text)
    if facts.succession.closed and not downtime:
        yield State(Health.NO_SUCCESSOR, f"If the master died, its successor {facts.succession.closed}.")
    problems = [status for status in _statuses_by_severity(facts) if status.tone in ("warn", "down")]
    if problems and problems[0].stops:
        yield State(Health.DEGRADED, _summarize_problems(problems))
    yield from _recovered_states(facts)
    if problems:
        is_lagging = facts.succession.is_able and problems[0].is_lag
        yield State(Health.LAGGING if is_lagging else Health.DEGRADED, _summarize_problems(problems))
    yield from downtime
    if facts.succession.outcome == "none":
        yield State(Health.NO_FAILOVER, f"No automatic failover: {facts.succession.reason}.")


def _unusable_master_states(facts: ClusterFacts) -> Iterator[State]:
    """Report a master that cannot be read or cannot commit.

    Blocked commits are reported even during a downtime or maintenance.
    """
    master, finding = facts.master, facts.finding
    if master is None:
        return
    advice = dict(finding.advice if finding is not None else ())
    if cause := advice.get(AnalysisCode.CLOSED_MASTER) or advice.get(AnalysisCode.COMMITS_BLOCKED):
        text = capitalize_first(shorten_message(cause, facts.name))
        yield State(Health.WRITES_BLOCKED, f"{text}.")
    elif finding is not None and (finding.analysis in _BLOCKING or is_waiting_for_ack(master.commit_wait)):
        yield State(Health.WRITES_BLOCKED, f"{facts.name(master.key)}: {finding.description}.")
    elif master.last_check_outcome is not CheckOutcome.OK and not master.is_downtimed:
        status = facts.statuses.get(master.key)
        yield State(Health.UNKNOWN, status.sentence if status is not None else "")


def _statuses_by_severity(facts: ClusterFacts) -> list[ServerStatus]:
    """Sort the server statuses by severity, so that stopped replication comes before lag."""
    return sorted(facts.statuses.values(), key=lambda s: (not s.stops, s.is_consequence, s.tone != "down"))


def _summarize_problems(problems: Sequence[ServerStatus]) -> str:
    rest = f" {pluralize(len(problems) - 1, 'more finding')}." if len(problems) > 1 else ""
    return problems[0].sentence + rest


def _recovering_states(facts: ClusterFacts) -> Iterator[State]:
    for run in facts.recoveries:
        if not run.is_running or is_planned(run):
            continue  # the progress of a requested change is shown where it was requested
        failed, at = facts.name(run.analysis_entry.analyzed_instance_key), run.recovery_start_timestamp
        when = format_time_of_day(at, facts.about.now, seconds=True)
        if run.recovery_type == NOT_MASTER_RECOVERY:
            text = f"{failed} failed at {when}. Its replicas are being repaired."
        else:
            text = f"{failed} died at {when}. A replica is taking over."
        yield State(Health.RECOVERING, text, run.uid)


def _no_master_states(facts: ClusterFacts) -> Iterator[State]:
    finding = facts.finding
    if (
        finding is None
        or finding.severity < Severity.CRITICAL
        or (facts.master and facts.master.is_downtimed)
    ):
        return
    tried = next((run for run in facts.recoveries if not run.is_running and not run.is_successful), None)
    if tried is not None and tried.analysis_entry.analyzed_instance_key == finding.analyzed_instance_key:
        error = shorten_message(next(filter(None, tried.all_errors), ""), facts.name)
        reason = error if facts.succession.is_able else facts.succession.reason
        why = f"No replica was promoted: {reason}." if reason else "No replica was promoted."
        yield State(Health.NO_MASTER, why, tried.uid)
        return
    dead = facts.statuses.get(finding.analyzed_instance_key)
    if _is_recovery_imminent(facts, finding):
        text = dead.sentence if dead is not None else ""
        yield State(Health.RECOVERING, f"{text} Recovery is starting.".strip())
        return
    text = dead.sentence if dead is not None else f"{facts.name(finding.analyzed_instance_key)} is dead."
    why = next(iter(finding.obstacles), facts.succession.reason)
    if why:
        text += f" No failover: {shorten_message(why, facts.name)}."
    yield State(Health.NO_MASTER, text)


def _is_recovery_imminent(facts: ClusterFacts, finding: ReplicationAnalysis) -> bool:
    """Return whether nothing prevents a recovery, or evidence of a new failure is still being collected."""
    if finding.recovery is RecoveryKind.NONE or facts.succession.outcome == "none":
        return False
    seen = facts.master.last_seen_timestamp if facts.master is not None else ""
    is_new = bool(seen and facts.about.now) and add_seconds(seen, _EVIDENCE_WAIT_SECONDS) > facts.about.now
    return is_new or not finding.obstacles


def _downtime_states(facts: ClusterFacts) -> Iterator[State]:
    master = facts.master
    if master is None or not (master.is_downtimed or master.maintenance):
        return
    status = facts.statuses.get(master.key)
    text = f"{status.sentence if status is not None else ''} Automatic failover is paused."
    yield State(Health.DOWNTIME, text.strip())


def _recovered_states(facts: ClusterFacts) -> Iterator[State]:
    for run in facts.recoveries:
        if run.is_running or not run.is_successful or run.acknowledged or not is_failover(run):
            continue
        failed, new = facts.name(run.analysis_entry.analyzed_instance_key), facts.name(run.successor_key)
        when = format_time_of_day(run.recovery_start_timestamp, facts.about.now)
        text = f"{failed} died at {when}. {new} took over. Not acknowledged yet."
        yield State(Health.RECOVERED, text, run.uid)


def max_lag(facts: ClusterFacts) -> int | None:
    """Return the highest lag in seconds, ignoring delayed replicas, or None if no replica's lag is known."""
    lags = [
        effective_lag(server)
        for server in facts.servers
        if server.is_replica and not server.sql_delay_seconds and server.is_last_check_valid
    ]
    return max((lag for lag in lags if lag is not None), default=None)
