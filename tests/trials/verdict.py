"""Checks a trial's evidence against its rules: safety, liveness, no harm and honesty."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum
from itertools import combinations

from tests.chaos.checker import Violation
from tests.trials.evidence import Evidence, Monitoring, Write
from tests.trials.fitness import unfit_successor, unreported_settings
from tests.trials.oracle import Duty, Expectation, counts_as_master, eligible_replicas, expect, must_converge
from tests.trials.scenario import ABSENT, DEATHS, MASTER, NOT_APPLYING, RESTARTS, Condition, Fault

_LOCK_REFUSAL = "its SQL thread is blocked by a client"
_OUTAGE_SLACK = 3.0


class Outcome(StrEnum):
    FAILED_OVER = "required a failover"
    REFUSED = "rightly refused"
    ASSISTED = "promoted, needed a command to commit"
    OPTIONAL = "recovered, failover optional"
    STAYED = "must not fail over"
    DONE = "operations done"
    DECLINED = "operations refused, as their dry run was"
    HEALED = "healed completely"
    REPORTED = "committing, with a reported server left to the DBA"
    RECOVERED = "walks ended protected"
    COMMANDED = "walks ended protected after the commands that findings named"
    READY = "were OK, and failed over without a command"
    REMEDIED = "were not OK until their remedy, and then failed over"
    RESUMED = "resumed writes in time"
    REPAIRED = "were healthy after the remedies that show printed"
    LISTED_LIMIT = "met a listed limit, whose command worked"
    VIOLATION = "violations"
    SETUP_ERROR = "set-up errors"


@dataclass(frozen=True, slots=True)
class Resumption:
    """The time from the end of a brief fault to lasting writes."""

    seconds: float
    excused_seconds: float
    """The additional time spent applying a backlog or copying data."""
    was_stopped: bool
    """No client was committing when the fault ended."""

    def __str__(self) -> str:
        excused = f", plus {self.excused_seconds:.1f} s for a backlog or a copy"
        return f"writes after {self.seconds:.1f} s" + excused * (self.excused_seconds > 0.05)


@dataclass(frozen=True, slots=True)
class TrialVerdict:
    outcome: Outcome
    why: str
    violations: tuple[Violation, ...] = ()
    resumption: Resumption | None = None

    @property
    def passed(self) -> bool:
        return self.outcome not in (Outcome.VIOLATION, Outcome.SETUP_ERROR)


def judge(evidence: Evidence) -> TrialVerdict:
    expected = expect(evidence)
    rules = {
        "safety": [*one_writer(evidence), *_same_data(evidence)],
        "liveness": [*_liveness(evidence, expected), *_torn_relay_logs(evidence)],
        "no harm": [*_no_harm(evidence, expected)],
        "honesty": [
            *_rehearsal(evidence, expected),
            *_success(evidence),
            *_losses(evidence),
            *_page(evidence),
        ],
        "fitness": [*unfit_successor(evidence), *unreported_settings(evidence)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    return TrialVerdict(
        Outcome.VIOLATION if violations else _outcome(evidence, expected), expected.why, violations
    )


def with_monitoring_violations(verdict: TrialVerdict, evidence: Monitoring) -> TrialVerdict:
    """Add the violations of the rules for monitoring, which hold in every kind of trial."""
    texts = [
        *(f"{name} was not discovered from the master" for name in evidence.undiscovered),
        *(f"{key} is listed, but is no server" for key in evidence.strangers),
        *(f"a transaction stays open on {name}" for name in evidence.open_transactions),
        *["ALTER TABLE is blocked on a table that the node reads"] * evidence.is_ddl_blocked,
    ]
    return with_violations(verdict, [Violation("monitoring", text) for text in texts])


def with_violations(verdict: TrialVerdict, more: list[Violation]) -> TrialVerdict:
    violations = (*verdict.violations, *more)
    return replace(verdict, outcome=Outcome.VIOLATION, violations=violations) if more else verdict


def _outcome(evidence: Evidence, expected: Expectation) -> Outcome:
    if expected.duty is Duty.STAY:
        return Outcome.STAYED
    if evidence.commands:
        return Outcome.ASSISTED if _promoted_unaided(evidence) else Outcome.REFUSED
    optional = (
        expected.duty is Duty.MAY_REFUSE
        or evidence.scenario.fault is Fault.RESTART
        or evidence.master == MASTER
    )
    return Outcome.OPTIONAL if optional else Outcome.FAILED_OVER


def _promoted_unaided(evidence: Evidence) -> str:
    return next((name for name, state in evidence.unaided.items() if state.writable and name != MASTER), "")


def _commits(evidence: Evidence, server: str, since: float = 0) -> list[float]:
    return [
        write.acknowledged
        for write in evidence.writes
        if write.server == server and write.sent >= since and write.acknowledged is not None
    ]


def _missing(evidence: Evidence) -> list[Write]:
    rows = set(evidence.missing)
    return [write for write in evidence.writes if write.row in rows]


def _loss_accepted_at(evidence: Evidence) -> float:
    return min(
        (command.at for command in evidence.commands if "--accept-loss" in command.text), default=math.inf
    )


def one_writer(evidence: Evidence) -> Iterator[str]:
    writable = [name for name, state in evidence.after.items() if state.writable]
    if len([name for name in writable if counts_as_master(evidence.scenario, name)]) > 1:
        yield f"{' and '.join(writable)} stay writable"
    if evidence.before[MASTER].lossless:
        yield from overlapping_writers(evidence)


def overlapping_writers(evidence: Evidence) -> Iterator[str]:
    # From the first reply to the last request, so that a slow client cannot fake an overlap.
    periods: dict[str, tuple[float, float]] = {}
    until = _loss_accepted_at(evidence)
    for write in evidence.writes:
        if write.acknowledged is not None and write.sent >= 0 and write.acknowledged < until:
            first, last = periods.get(write.server, (math.inf, 0))
            periods[write.server] = (
                (-1 if write.server == MASTER else min(first, write.acknowledged)),
                max(last, write.sent),
            )
    for (name, (first, last)), (other, (other_first, other_last)) in combinations(periods.items(), 2):
        if first < other_last and other_first < last:
            yield f"{name} and {other} acknowledged writes in overlapping periods"


def _same_data(evidence: Evidence) -> Iterator[str]:
    lost = [write for write in _missing(evidence) if write.acknowledged is not None]
    if lost and evidence.before[MASTER].lossless and _loss_accepted_at(evidence) == math.inf:
        yield f"{evidence.master} lacks {len(lost)} acknowledged writes"
    for name in must_converge(evidence):
        if name in evidence.differing:
            yield (
                f"{name} is not reported lost, but differs from {evidence.master}: {evidence.differing[name]}"
            )


def _liveness(evidence: Evidence, expected: Expectation) -> Iterator[str]:
    deadline = evidence.scenario.commit_seconds
    first = min(_commits(evidence, evidence.master, evidence.injected), default=math.inf) - evidence.injected
    if expected.duty in (Duty.FAIL_OVER, Duty.STAY) and (evidence.commands or first > deadline):
        yield f"no commit within {deadline:g} s although {expected.why}; the node said: {evidence.refusal!r}"
    elif not evidence.master and not evidence.commands:
        yield f"no server commits, and the node names no command: {evidence.refusal!r}"
    if not evidence.master and evidence.commands:
        last = evidence.commands[-1]
        yield f"`{last.text}` did not restore writes: {last.output!r}"


def _torn_relay_logs(evidence: Evidence) -> Iterator[str]:
    """Require that a failover replaces the torn relay log of a direct replica, if the successor can."""
    scenario, master = evidence.scenario, evidence.master
    successors = {recovery.successor for recovery in evidence.recoveries}
    if master in ("", MASTER) or Condition.PURGED in map(scenario.condition_of, successors):
        return
    for replica in scenario.replicas_of(MASTER):
        state = evidence.after.get(replica.name)
        if replica.condition is not Condition.RELAY_LOG_TORN or replica.name in (master, scenario.victim):
            continue
        has_only_copy = state.source != master and state.received > evidence.after[master].received
        if not state.sql_running and not has_only_copy:
            yield f"the failover did not replace the torn relay log of {replica.name}: {state}"


def _no_harm(evidence: Evidence, expected: Expectation) -> Iterator[str]:
    scenario = evidence.scenario
    if expected.duty is Duty.STAY:
        if any(state.writable != (name == MASTER) for name, state in evidence.after.items()):
            yield "a healthy master was replaced or set read-only"
        if any(name == MASTER and at >= 0 for name, at in evidence.disconnects):
            yield "client sessions of a healthy master were killed"
    of_master = [recovery for recovery in evidence.recoveries if recovery.failed == MASTER]
    if evidence.master not in ("", MASTER) and any(
        recovery.successor == evidence.master for recovery in of_master[:-1]
    ):
        yield f"the old master was recovered again after {evidence.master} had replaced it"
    for name, state in evidence.after.items():
        condition = scenario.condition_of(name)
        if state.writable:
            if condition is Condition.MUST_NOT and not evidence.commands:
                yield f"{name} was promoted despite must_not"
            others = {*eligible_replicas(evidence)} - {scenario.closed}
            if condition is Condition.SQL_STOPPED and others and not evidence.commands:
                yield f"the stopped SQL thread of {name} was started although another replica was eligible"
        elif name in evidence.before and name != scenario.victim:
            if condition is Condition.SQL_STOPPED and state.sql_running and not _was_started(evidence):
                yield f"the stopped SQL thread of {name} was started"
            if state.delay != evidence.before[name].delay:
                yield f"the replication delay of {name} was changed"


def _was_started(evidence: Evidence) -> bool:
    return any("start-replica" in command.text for command in evidence.commands)


def _rehearsal(evidence: Evidence, expected: Expectation) -> Iterator[str]:
    scenario, rehearsal = evidence.scenario, evidence.rehearsal
    if rehearsal.lossless and not evidence.before[MASTER].lossless:
        yield "the rehearsal promised a lossless failover, but the master's settings are not lossless"
    # It predicts the death of the master alone, with the replicas as they were.
    if scenario.fault not in DEATHS or scenario.second or scenario.ahead or not expected.foreseeable:
        return
    promoted = _promoted_unaided(evidence)
    conditions = {replica.condition for replica in scenario.replicas}
    if Condition.LAGGING in conditions and not rehearsal.successor and _LOCK_REFUSAL in rehearsal.summary:
        return  # it assumes that the lock stays, but the trial releases it
    locked = conditions & {Condition.BACKUP_LOCK, Condition.LAGGING}  # no poll tells for how long
    is_polled = not (scenario.surroundings.odd and scenario.surroundings.odd.late)
    exact = scenario.idle and not scenario.in_flight and not locked and is_polled
    if bool(rehearsal.successor) != bool(promoted) or (exact and rehearsal.successor != promoted):
        yield f"{promoted or 'no replica'} was promoted, but the rehearsal said: {rehearsal.summary!r}"
    elif promoted:
        if exact and set(rehearsal.lost) != evidence.reported_lost:
            yield f"the rehearsal gave {sorted(rehearsal.lost)} as lost, not {sorted(evidence.reported_lost)}"
        is_known = (exact or len(scenario.replicas) == 1) and promoted != scenario.closed
        if is_known and rehearsal.will_hang != bool(evidence.commands):
            yield f"the rehearsal was wrong about whether commits on {promoted} would hang"


def _success(evidence: Evidence) -> Iterator[str]:
    scenario = evidence.scenario
    promoted = _promoted_unaided(evidence)
    # A failure during the recovery may come just after the node has verified its result.
    overtaken = scenario.second is not None and not scenario.second.together
    for recovery in evidence.recoveries:
        if not recovery.ended:
            yield f"the recovery of {recovery.failed} does not end"
        if recovery.failed != MASTER or not recovery.successful or overtaken:
            continue
        if not recovery.successor and scenario.fault not in RESTARTS:
            yield "IsSuccessful, but no replica was promoted"
        elif recovery.successor and (
            not _commits(evidence, recovery.successor) or (promoted and evidence.commands)
        ):
            yield f"IsSuccessful, but {recovery.successor} could not commit"
    if evidence.master in ("", MASTER):
        return
    reports = [
        recovery
        for recovery in evidence.recoveries
        if recovery.successor == evidence.master or not recovery.ended
    ]
    if not reports:
        yield f"{evidence.master} is the master, but no recovery reports it as successor"
    elif not (
        evidence.commands
        or scenario.second
        or any(recovery.successful or not recovery.ended for recovery in reports)
    ):
        yield f"{evidence.master} commits, but IsSuccessful is false: {reports[-1].errors!r}"


def _losses(evidence: Evidence) -> Iterator[str]:
    scenario = evidence.scenario
    for recovery in evidence.recoveries:
        if (
            recovery.failed != MASTER
            or not recovery.ended
            or recovery.successor != evidence.master
            or evidence.master in ("", MASTER)
        ):
            continue
        for name in set(recovery.lost) & set(evidence.after) - {scenario.victim, MASTER}:
            state = evidence.after[name]
            follows = state.source == evidence.master and state.io_running and name not in evidence.differing
            # The replicas of a closed master can connect only after the operator's statement.
            if (
                follows
                and evidence.master != scenario.closed
                and scenario.condition_of(name) not in NOT_APPLYING - {Condition.RELAY_LOG_TORN}
            ):
                yield f"{name} is reported lost, but replicates from {evidence.master}"
        for replica in scenario.replicas_of(MASTER):
            if replica.condition in ABSENT and replica.name not in recovery.lost:
                yield f"{replica.name} is down, but not in LostReplicas"
        at_most = len(_missing(evidence)) + bool(scenario.in_flight)
        if recovery.lost_transactions > at_most:
            yield f"{recovery.lost_transactions} transactions are reported lost, but at most {at_most} are"


def _page(evidence: Evidence) -> Iterator[str]:
    """Compare the state, outage and loss on the web page with what the clients saw."""
    promotions = [
        recovery
        for recovery in evidence.recoveries
        if recovery.failed == MASTER and recovery.successor == evidence.master
    ]
    if evidence.master in ("", MASTER) or not promotions:
        return
    if evidence.shown_state == "No master":
        yield f"the page shows {evidence.shown_state}, but {evidence.master} commits"
    shown = promotions[-1]
    if shown.shown_lossless and any(write.acknowledged is not None for write in _missing(evidence)):
        yield "the page shows no loss, but acknowledged writes are missing"
    before, after = _commits(evidence, MASTER, -math.inf), _commits(evidence, evidence.master)
    # An isolated master without semi-sync keeps confirming writes. They are lost, so they end no outage.
    lost = {write.acknowledged for write in _missing(evidence)}
    # Nor does a commit that hung after the fault until semi-sync timed out.
    hung = {
        write.acknowledged
        for write in evidence.writes
        if (write.acknowledged or 0) > max(write.sent, evidence.injected) + 1
    }
    before = [at for at in before if at not in lost and at not in hung]
    is_plain = (
        evidence.scenario.fault in DEATHS and not evidence.scenario.idle and not evidence.scenario.second
    )
    if is_plain and before and after and shown.shown_outage is not None:
        # Clients may be held before the fault, and need a moment to find the new master.
        longest, shortest = min(after) - max(before), min(after) - evidence.injected
        if not shortest - _OUTAGE_SLACK <= shown.shown_outage <= longest + _OUTAGE_SLACK:
            yield f"the page shows an outage of {shown.shown_outage:.1f} s, but clients saw {longest:.1f} s"
