"""The state of a cluster: a word, and a sentence that says what is wrong."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from services.analysis import AnalysisCode, RecoveryKind, ReplicationAnalysis
from services.analysis.severity import Severity
from services.host.times import shifted
from services.model.commit_wait import lacks_acknowledgement
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, Recovery
from services.model.topology.tree import Cluster
from services.planning.operations.kinds import kind_of
from services.views.headline import Health
from services.views.refusals import in_short
from services.views.servers import Context, ServerStatus, lag_of
from services.views.succession import Succession
from services.views.words import Names, capital, clock, many

__all__ = ["ClusterFacts", "State", "state_of", "worst_lag"]

_GATHERING_SECONDS = 5.0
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
    """What the state of a cluster follows from."""

    cluster: Cluster
    servers: Sequence[Instance]
    """With old masters that were left behind."""
    master: Instance | None
    statuses: Mapping[InstanceKey, ServerStatus]
    succession: Succession
    recoveries: Sequence[Recovery] = ()
    """Of this cluster: that run, or are not acknowledged; the newest first."""
    about: Context
    name: Names = field(default_factory=lambda: Names(()))

    @property
    def finding(self) -> ReplicationAnalysis | None:
        """What is wrong with its master."""
        return self.about.findings.get(self.cluster.master_key)


def state_of(facts: ClusterFacts) -> State:
    """The worst that holds."""
    return next(_states(facts), State(Health.HEALTHY))


def _states(facts: ClusterFacts) -> Iterator[State]:
    yield from _running(facts)
    yield from _without_master(facts)
    yield from _unusable_master(facts)
    downtime = list(_in_downtime(facts))
    if not facts.succession.is_able and not downtime:
        text = f"If the master died, no replica could be promoted: {facts.succession.reason}."
        yield State(Health.NO_SUCCESSOR, text)
    wrong = [one for one in _worst_first(facts) if one.tone in ("warn", "down")]
    if wrong and wrong[0].stops:
        yield State(Health.DEGRADED, _with_rest(wrong))
    yield from _recovered(facts)
    if wrong:
        is_late = facts.succession.is_able and wrong[0].is_lag
        yield State(Health.LAGGING if is_late else Health.DEGRADED, _with_rest(wrong))
    yield from downtime
    if facts.succession.outcome == "none":
        yield State(Health.NO_FAILOVER, f"No automatic failover: {facts.succession.reason}.")


def _unusable_master(facts: ClusterFacts) -> Iterator[State]:
    """Also in a downtime or maintenance, if commits are blocked."""
    master, finding = facts.master, facts.finding
    if master is None:
        return
    advice = dict(finding.advice if finding is not None else ())
    if AnalysisCode.COMMITS_BLOCKED in advice:
        text = capital(in_short(advice[AnalysisCode.COMMITS_BLOCKED], facts.name))
        yield State(Health.WRITES_BLOCKED, f"{text}.")
    elif finding is not None and (finding.analysis in _BLOCKING or lacks_acknowledgement(master.commit_wait)):
        yield State(Health.WRITES_BLOCKED, f"{facts.name(master.key)}: {finding.description}.")
    elif master.last_check_outcome is not CheckOutcome.OK and not master.is_downtimed:
        status = facts.statuses.get(master.key)
        yield State(Health.UNKNOWN, status.sentence if status is not None else "")


def _worst_first(facts: ClusterFacts) -> list[ServerStatus]:
    """The server that stopped replicating before the one that lags."""
    return sorted(
        facts.statuses.values(), key=lambda one: (not one.stops, one.is_consequence, one.tone != "down")
    )


def _with_rest(wrong: Sequence[ServerStatus]) -> str:
    rest = f" {many(len(wrong) - 1, 'more finding')}." if len(wrong) > 1 else ""
    return wrong[0].sentence + rest


def _running(facts: ClusterFacts) -> Iterator[State]:
    for one in facts.recoveries:
        if not one.is_running or one.recovery_type == OPERATION or kind_of(one.type).is_takeover:
            continue  # what was requested is followed where it was
        failed, at = facts.name(one.analysis_entry.analyzed_instance_key), one.recovery_start_timestamp
        when = clock(at, facts.about.now, seconds=True)
        if one.recovery_type == NOT_MASTER_RECOVERY:
            text = f"{failed} failed at {when}. Its replicas are being repaired."
        else:
            text = f"{failed} died at {when}. A replica is taking over."
        yield State(Health.RECOVERING, text, one.uid)


def _without_master(facts: ClusterFacts) -> Iterator[State]:
    finding = facts.finding
    if (
        finding is None
        or finding.severity < Severity.CRITICAL
        or (facts.master and facts.master.is_downtimed)
    ):
        return
    tried = next((one for one in facts.recoveries if not one.is_running and not one.is_successful), None)
    if tried is not None and tried.analysis_entry.analyzed_instance_key == finding.analyzed_instance_key:
        error = in_short(next(filter(None, tried.all_errors), ""), facts.name)
        reason = error if facts.succession.is_able else facts.succession.reason
        why = f"No replica was promoted: {reason}." if reason else "No replica was promoted."
        yield State(Health.NO_MASTER, why, tried.uid)
        return
    dead = facts.statuses.get(finding.analyzed_instance_key)
    if _is_about_to_begin(facts, finding):
        text = dead.sentence if dead is not None else ""
        yield State(Health.RECOVERING, f"{text} Its recovery begins.".strip())
        return
    text = dead.sentence if dead is not None else f"{facts.name(finding.analyzed_instance_key)} is dead."
    why = next(iter(finding.obstacles), facts.succession.reason)
    if why:
        text += f" No failover: {in_short(why, facts.name)}."
    yield State(Health.NO_MASTER, text)


def _is_about_to_begin(facts: ClusterFacts, finding: ReplicationAnalysis) -> bool:
    """Nothing is against a recovery, or the failure is so new that the evidence is still being gathered."""
    if finding.recovery is RecoveryKind.NONE or facts.succession.outcome == "none":
        return False
    seen = facts.master.last_seen_timestamp if facts.master is not None else ""
    is_new = bool(seen and facts.about.now) and shifted(seen, _GATHERING_SECONDS) > facts.about.now
    return is_new or not finding.obstacles


def _in_downtime(facts: ClusterFacts) -> Iterator[State]:
    """Of the master, or of all servers."""
    master = facts.master
    if master is None or not (master.is_downtimed or master.maintenance):
        return
    status = facts.statuses.get(master.key)
    text = f"{status.sentence if status is not None else ''} Automatic failover is paused."
    yield State(Health.DOWNTIME, text.strip())


def _recovered(facts: ClusterFacts) -> Iterator[State]:
    for one in facts.recoveries:
        is_takeover = kind_of(one.type).is_takeover or one.recovery_type in (OPERATION, NOT_MASTER_RECOVERY)
        if one.is_running or not one.is_successful or one.acknowledged or is_takeover:
            continue
        failed, new = facts.name(one.analysis_entry.analyzed_instance_key), facts.name(one.successor_key)
        when = clock(one.recovery_start_timestamp, facts.about.now)
        text = f"{failed} died at {when}. {new} took over. Not acknowledged yet."
        yield State(Health.RECOVERED, text, one.uid)


def worst_lag(facts: ClusterFacts) -> int | None:
    """Of those that are not late on purpose; None: not known, or there is nothing to be behind."""
    lags = [
        lag_of(one)
        for one in facts.servers
        if one.is_replica and not one.sql_delay_seconds and one.is_last_check_valid
    ]
    return max((lag for lag in lags if lag is not None), default=None)
