"""Words a cluster's verdict as the state and the sentence that the page shows."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from services.analysis import AnalysisCode, RecoveryKind, ReplicationAnalysis
from services.analysis.catalog import Consequence, Severity
from services.analysis.finding import Finding
from services.analysis.verdict import Verdict
from services.host.times import add_seconds
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, Recovery
from services.views.headline import Health
from services.views.outcomes import is_failover, is_planned
from services.views.servers import TONES, ServerStatus, StatusContext, sentence_of
from services.views.succession import FailoverPrediction
from services.views.words import format_time_of_day, pluralize, shorten_message

_EVIDENCE_WAIT_SECONDS = 5.0
_COMMIT_WAIT_SECONDS = 2.0
_TOPOLOGY_WAIT_SECONDS = 5.0
_BY_CONSEQUENCE = {
    Consequence.NO_MASTER: Health.NO_MASTER,
    Consequence.WRITES_STOPPED: Health.WRITES_BLOCKED,
    Consequence.WRITES_AT_RISK: Health.WRITES_AT_RISK,
}
_BY_CODE = {
    AnalysisCode.UNREACHABLE_MASTER: Health.UNKNOWN,
    AnalysisCode.UNREACHABLE_MASTER_WITH_LAGGING_REPLICAS: Health.UNKNOWN,
    AnalysisCode.DISPUTED_MASTER: Health.UNKNOWN,
    AnalysisCode.NO_SUCCESSOR: Health.NO_SUCCESSOR,
    AnalysisCode.REPLICA_LAGGING: Health.LAGGING,
    AnalysisCode.FAILOVER_HELD_BACK: Health.NO_FAILOVER,
}
_AFTER_FAILOVER = (AnalysisCode.LOST_REPLICA, AnalysisCode.DEPOSED_MASTER)


@dataclass(frozen=True, slots=True)
class State:
    health: Health
    tone: str
    sentence: str = ""
    recovery_uid: str = ""

    @property
    def rank(self) -> int:
        """The sort order. Without a finding, a cluster needs no attention, whatever its state is called."""
        return max(self.health.rank, Health.DOWNTIME.rank) if self.tone == "pause" else self.health.rank


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    verdict: Verdict
    master: Instance | None
    entry: ReplicationAnalysis | None
    """The master's entry in the analysis."""
    statuses: Mapping[InstanceKey, ServerStatus]
    succession: FailoverPrediction
    recoveries: Sequence[Recovery]
    """The cluster's running and unacknowledged recoveries, newest first."""
    about: StatusContext
    has_node_fault: bool = False


def cluster_state(facts: ClusterFacts) -> State:
    """Return the state of the worst finding. Only a recovery, or planned work, is shown in its place."""
    return next(_applicable_states(facts), State(Health.HEALTHY, "ok"))


def _applicable_states(facts: ClusterFacts) -> Iterator[State]:
    troubles, master = facts.verdict.troubles, facts.master
    yield from () if facts.has_node_fault else _recovering_states(facts)
    if troubles and troubles[0].consequence is Consequence.NO_MASTER:
        yield _no_master_state(facts, troubles[0])
    is_unpolled = master is None or master.last_check_outcome is CheckOutcome.UNKNOWN
    if not is_unpolled and all(
        one.consequence is Consequence.FAILOVER or one.code in _AFTER_FAILOVER for one in troubles
    ):
        yield from _recovered_states(facts, "warn" if troubles else "done")
    if troubles:
        worst = [one for one in troubles if one.severity is facts.verdict.severity]
        shown = (
            worst[0]
            if worst[0].severity is Severity.CRITICAL
            else min(worst, key=lambda one: _health_of(one).rank)
        )
        rest = f" {pluralize(len(troubles) - 1, 'more finding')}." if troubles[1:] else ""
        yield State(_health_of(shown), TONES[shown.severity], sentence_of(shown, facts.about) + rest)
    if master is None or master.last_check_outcome is CheckOutcome.UNKNOWN:
        yield State(Health.UNKNOWN, "warn", "The master has not been polled yet.")
    elif _has_just_returned(master):
        yield State(Health.UNKNOWN, "warn", "The master is reachable again, but its commits may still wait.")
    elif master.is_downtimed or master.maintenance:
        text = f"{facts.statuses[master.key].sentence} Automatic failover is paused."
        yield State(Health.DOWNTIME, "pause", text)
    if facts.succession.outcome == "none":
        yield State(
            Health.NO_FAILOVER,
            "warn" if facts.has_node_fault else "pause",
            f"No automatic failover: {facts.succession.reason}.",
        )


def _has_just_returned(master: Instance) -> bool:
    """Return whether a semi-sync master has ended a hang too recently for a poll to show waiting commits."""
    is_recent = bool(master.returned_at) and master.checked_at - master.returned_at < _COMMIT_WAIT_SECONDS
    return is_recent and master.semi_sync_master_enabled and not (master.is_downtimed or master.maintenance)


def _health_of(finding: Finding) -> Health:
    return _BY_CODE.get(finding.code) or _BY_CONSEQUENCE.get(finding.consequence, Health.DEGRADED)


def _recovering_states(facts: ClusterFacts) -> Iterator[State]:
    for run in facts.recoveries:
        if not run.is_running or is_planned(run):
            continue  # the progress of a requested change is shown where it was requested
        failed, at = facts.about.name(run.analysis_entry.analyzed_instance_key), run.recovery_start_timestamp
        when = format_time_of_day(at, facts.about.now, seconds=True)
        if run.recovery_type == NOT_MASTER_RECOVERY:
            text = f"{failed} failed at {when}. Its replicas are being repaired."
        else:
            text = f"{failed} died at {when}. A replica is taking over."
        yield State(Health.RECOVERING, "run", text, run.uid)


def _no_master_state(facts: ClusterFacts, dead: Finding) -> State:
    for run in facts.recoveries:
        if run.analysis_entry.analyzed_instance_key == dead.server and _is_ahead_of_topology(run, facts):
            text = f"{facts.about.name(dead.server)} died. {facts.about.name(run.successor_key)} took over."
            return State(Health.RECOVERING, "run", text, run.uid)
    tried = next((run for run in facts.recoveries if not run.is_running and not run.is_successful), None)
    if tried is not None and tried.analysis_entry.analyzed_instance_key == dead.server:
        error = shorten_message(next(filter(None, tried.all_errors), ""), facts.about.name)
        reason = error if facts.succession.is_able else facts.succession.reason
        why = f"No replica was promoted: {reason}." if reason else "No replica was promoted."
        return State(Health.NO_MASTER, "down", why, tried.uid)
    if _is_recovery_imminent(facts):
        return State(
            Health.RECOVERING, "run", f"{facts.about.name(dead.server)} is down. Recovery is starting."
        )
    return State(Health.NO_MASTER, "down", sentence_of(dead, facts.about))


def _is_ahead_of_topology(run: Recovery, facts: ClusterFacts) -> bool:
    """Return whether a failover has just succeeded. The store shows that sooner than the topology does."""
    ended, seen = run.recovery_end_timestamp, facts.master.last_seen_timestamp if facts.master else ""
    if run.is_running or not (run.is_successful and is_failover(run)):
        return False
    return seen <= ended and add_seconds(ended, _TOPOLOGY_WAIT_SECONDS) > facts.about.now


def _is_recovery_imminent(facts: ClusterFacts) -> bool:
    """Return whether nothing prevents a recovery, or evidence of a new failure is still being collected."""
    entry = facts.entry
    if entry is None or entry.recovery is RecoveryKind.NONE or facts.succession.outcome == "none":
        return False
    seen = facts.master.last_seen_timestamp if facts.master is not None else ""
    is_new = bool(seen and facts.about.now) and add_seconds(seen, _EVIDENCE_WAIT_SECONDS) > facts.about.now
    return is_new or not entry.obstacles


def _recovered_states(facts: ClusterFacts, tone: str) -> Iterator[State]:
    name = facts.about.name
    for run in facts.recoveries:
        if run.is_running or not run.is_successful or run.acknowledged or not is_failover(run):
            continue
        failed, new = name(run.analysis_entry.analyzed_instance_key), name(run.successor_key)
        when = format_time_of_day(run.recovery_start_timestamp, facts.about.now)
        text = f"{failed} died at {when}. {new} took over. Not acknowledged yet."
        yield State(Health.RECOVERED, tone, text, run.uid)


def max_lag(servers: Sequence[Instance]) -> int | None:
    """Return the highest lag in seconds, ignoring delayed replicas, or None if no replica's lag is known."""
    lags = [
        server.effective_lag
        for server in servers
        if (server.is_replica or server.in_group)
        and not server.sql_delay_seconds
        and server.is_last_check_valid
    ]
    return max((lag for lag in lags if lag is not None), default=None)
