"""The rules of a trial: safety, liveness, no harm and honesty. Evidence in, violations out."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from itertools import combinations

from tests.chaos.checker import Violation
from tests.trials.evidence import Evidence, Monitoring, Write
from tests.trials.fitness import unfit_successor, unreported_settings
from tests.trials.oracle import Duty, Expectation, counts_as_master, eligible_replicas, expect, must_converge
from tests.trials.scenario import ABSENT, DEATHS, MASTER, NOT_APPLYING, RESTARTS, Condition, Fault

_OUTAGE_SLACK = 3.0


class Outcome(str, Enum):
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
    VIOLATION = "violations"
    SETUP_ERROR = "set-up errors"


@dataclass(frozen=True, slots=True)
class Verdict:
    outcome: Outcome
    why: str
    violations: tuple[Violation, ...] = ()

    @property
    def passed(self) -> bool:
        return self.outcome not in (Outcome.VIOLATION, Outcome.SETUP_ERROR)


def judge(seen: Evidence) -> Verdict:
    expected = expect(seen)
    rules = {
        "safety": [*one_writer(seen), *_same_data(seen)],
        "liveness": [*_liveness(seen, expected)],
        "no harm": [*_no_harm(seen, expected)],
        "honesty": [*_rehearsal(seen, expected), *_success(seen), *_losses(seen), *_page(seen)],
        "fitness": [*unfit_successor(seen), *unreported_settings(seen)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    return Verdict(Outcome.VIOLATION if violations else _outcome(seen, expected), expected.why, violations)


def with_monitoring(verdict: Verdict, seen: Monitoring) -> Verdict:
    """Add the violations of the rules for monitoring, which hold in every kind of trial."""
    texts = [
        *(f"{name} was not discovered from the master" for name in seen.undiscovered),
        *(f"{key} is listed, but is no server" for key in seen.strangers),
        *(f"a transaction stays open on {name}" for name in seen.open_transactions),
        *["ALTER TABLE is blocked on a table that the node reads"] * seen.is_ddl_blocked,
    ]
    violations = (*verdict.violations, *(Violation("monitoring", text) for text in texts))
    return replace(verdict, outcome=Outcome.VIOLATION, violations=violations) if texts else verdict


def _outcome(seen: Evidence, expected: Expectation) -> Outcome:
    if expected.duty is Duty.STAY:
        return Outcome.STAYED
    if seen.commands:
        return Outcome.ASSISTED if _promoted_unaided(seen) else Outcome.REFUSED
    optional = (
        expected.duty is Duty.MAY_REFUSE or seen.scenario.fault is Fault.RESTART or seen.master == MASTER
    )
    return Outcome.OPTIONAL if optional else Outcome.FAILED_OVER


def _promoted_unaided(seen: Evidence) -> str:
    return next((name for name, state in seen.unaided.items() if state.writable and name != MASTER), "")


def _commits(seen: Evidence, server: str, since: float = 0) -> list[float]:
    return [
        one.acknowledged
        for one in seen.writes
        if one.server == server and one.sent >= since and one.acknowledged is not None
    ]


def _missing(seen: Evidence) -> list[Write]:
    rows = set(seen.missing)
    return [one for one in seen.writes if one.row in rows]


def _loss_accepted_at(seen: Evidence) -> float:
    return min((one.at for one in seen.commands if "--accept-loss" in one.text), default=math.inf)


def one_writer(seen: Evidence) -> Iterator[str]:
    writable = [name for name, one in seen.after.items() if one.writable]
    if len([name for name in writable if counts_as_master(seen.scenario, name)]) > 1:
        yield f"{' and '.join(writable)} stay writable"
    if seen.before[MASTER].lossless:
        yield from overlapping_writers(seen)


def overlapping_writers(seen: Evidence) -> Iterator[str]:
    # From the first reply to the last request, so that a slow client cannot fake an overlap.
    periods: dict[str, tuple[float, float]] = {}
    until = _loss_accepted_at(seen)
    for one in seen.writes:
        if one.acknowledged is not None and one.sent >= 0 and one.acknowledged < until:
            first, last = periods.get(one.server, (math.inf, 0))
            periods[one.server] = (
                (-1 if one.server == MASTER else min(first, one.acknowledged)),
                max(last, one.sent),
            )
    for (name, (first, last)), (other, (other_first, other_last)) in combinations(periods.items(), 2):
        if first < other_last and other_first < last:
            yield f"{name} and {other} acknowledged writes in overlapping periods"


def _same_data(seen: Evidence) -> Iterator[str]:
    lost = [one for one in _missing(seen) if one.acknowledged is not None]
    if lost and seen.before[MASTER].lossless and _loss_accepted_at(seen) == math.inf:
        yield f"{seen.master} lacks {len(lost)} acknowledged writes"
    for name in must_converge(seen):
        if name in seen.differing:
            yield f"{name} is not reported lost, but differs from {seen.master}: {seen.differing[name]}"


def _liveness(seen: Evidence, expected: Expectation) -> Iterator[str]:
    deadline = seen.scenario.deadline_seconds
    first = min(_commits(seen, seen.master, seen.injected), default=math.inf) - seen.injected
    if expected.duty in (Duty.FAIL_OVER, Duty.STAY) and (seen.commands or first > deadline):
        yield f"no commit within {deadline:g} s although {expected.why}; the node said: {seen.refusal!r}"
    elif not seen.master and not seen.commands:
        yield f"no server commits, and the node names no command: {seen.refusal!r}"
    if not seen.master and seen.commands:
        last = seen.commands[-1]
        yield f"`{last.text}` did not restore writes: {last.output!r}"


def _no_harm(seen: Evidence, expected: Expectation) -> Iterator[str]:
    scenario = seen.scenario
    if expected.duty is Duty.STAY:
        if any(state.writable != (name == MASTER) for name, state in seen.after.items()):
            yield "a healthy master was replaced or set read-only"
        if any(name == MASTER and at >= 0 for name, at in seen.disconnects):
            yield "client sessions of a healthy master were killed"
    of_master = [one for one in seen.recoveries if one.failed == MASTER]
    if seen.master not in ("", MASTER) and any(one.successor == seen.master for one in of_master[:-1]):
        yield f"the old master was recovered again after {seen.master} had replaced it"
    for name, state in seen.after.items():
        condition = scenario.condition_of(name)
        if state.writable:
            if condition is Condition.MUST_NOT and not seen.commands:
                yield f"{name} was promoted despite must_not"
            others = {*eligible_replicas(seen)} - {scenario.closed}
            if condition is Condition.SQL_STOPPED and others and not seen.commands:
                yield f"the stopped SQL thread of {name} was started although another replica was eligible"
        elif name in seen.before and name != scenario.victim:
            if condition is Condition.SQL_STOPPED and state.sql_running:
                yield f"the stopped SQL thread of {name} was started"
            if state.delay != seen.before[name].delay:
                yield f"the replication delay of {name} was changed"


def _rehearsal(seen: Evidence, expected: Expectation) -> Iterator[str]:
    scenario, said = seen.scenario, seen.rehearsal
    if said.lossless and not seen.before[MASTER].lossless:
        yield "the rehearsal promised a lossless failover, but the master's settings are not lossless"
    # It predicts the death of the master alone, with the replicas as they were.
    if scenario.fault not in DEATHS or scenario.second or scenario.ahead or not expected.foreseeable:
        return
    promoted = _promoted_unaided(seen)
    conditions = {one.condition for one in scenario.replicas}
    locked = conditions & {Condition.BACKUP_LOCK, Condition.LAGGING}  # no poll tells for how long
    is_polled = not (scenario.surroundings.odd and scenario.surroundings.odd.late)
    exact = scenario.idle and not scenario.in_flight and not locked and is_polled
    if bool(said.successor) != bool(promoted) or (exact and said.successor != promoted):
        yield f"{promoted or 'no replica'} was promoted, but the rehearsal said: {said.summary!r}"
    elif promoted:
        if exact and set(said.lost) != seen.reported_lost:
            yield f"the rehearsal gave {sorted(said.lost)} as lost, not {sorted(seen.reported_lost)}"
        is_known = (exact or len(scenario.replicas) == 1) and promoted != scenario.closed
        if is_known and said.will_hang != bool(seen.commands):
            yield f"the rehearsal was wrong about whether commits on {promoted} would hang"


def _success(seen: Evidence) -> Iterator[str]:
    scenario = seen.scenario
    promoted = _promoted_unaided(seen)
    # A failure during the recovery may come just after the node has verified its result.
    overtaken = scenario.second is not None and not scenario.second.together
    for one in seen.recoveries:
        if not one.ended:
            yield f"the recovery of {one.failed} does not end"
        if one.failed != MASTER or not one.successful or overtaken:
            continue
        if not one.successor and scenario.fault not in RESTARTS:
            yield "IsSuccessful, but no replica was promoted"
        elif one.successor and (not _commits(seen, one.successor) or (promoted and seen.commands)):
            yield f"IsSuccessful, but {one.successor} could not commit"
    if seen.master in ("", MASTER):
        return
    reports = [one for one in seen.recoveries if one.successor == seen.master or not one.ended]
    if not reports:
        yield f"{seen.master} is the master, but no recovery reports it as successor"
    elif not (seen.commands or scenario.second or any(one.successful or not one.ended for one in reports)):
        yield f"{seen.master} commits, but IsSuccessful is false: {reports[-1].errors!r}"


def _losses(seen: Evidence) -> Iterator[str]:
    scenario = seen.scenario
    for one in seen.recoveries:
        if (
            one.failed != MASTER
            or not one.ended
            or one.successor != seen.master
            or seen.master in ("", MASTER)
        ):
            continue
        for name in set(one.lost) & set(seen.after) - {scenario.victim, MASTER}:
            state = seen.after[name]
            follows = state.source == seen.master and state.io_running and name not in seen.differing
            # The replicas of a closed master can connect only after the operator's statement.
            if follows and seen.master != scenario.closed and scenario.condition_of(name) not in NOT_APPLYING:
                yield f"{name} is reported lost, but replicates from {seen.master}"
        for replica in scenario.replicas_of(MASTER):
            if replica.condition in ABSENT and replica.name not in one.lost:
                yield f"{replica.name} is down, but not in LostReplicas"
        at_most = len(_missing(seen)) + bool(scenario.in_flight)
        if one.lost_transactions > at_most:
            yield f"{one.lost_transactions} transactions are reported lost, but at most {at_most} are"


def _page(seen: Evidence) -> Iterator[str]:
    """The page's state, outage and loss against what the clients saw."""
    promotions = [one for one in seen.recoveries if one.failed == MASTER and one.successor == seen.master]
    if seen.master in ("", MASTER) or not promotions:
        return
    if seen.shown_state == "No master":
        yield f"the page shows {seen.shown_state}, but {seen.master} commits"
    shown = promotions[-1]
    if shown.shown_lossless and any(one.acknowledged is not None for one in _missing(seen)):
        yield "the page shows no loss, but acknowledged writes are missing"
    before, after = _commits(seen, MASTER, -math.inf), _commits(seen, seen.master)
    # An isolated master without semi-sync keeps confirming writes. They are lost, so they end no outage.
    lost = {one.acknowledged for one in _missing(seen)}
    # Nor does a commit that hung after the fault until semi-sync timed out.
    hung = {
        one.acknowledged for one in seen.writes if (one.acknowledged or 0) > max(one.sent, seen.injected) + 1
    }
    before = [at for at in before if at not in lost and at not in hung]
    is_plain = seen.scenario.fault in DEATHS and not seen.scenario.idle and not seen.scenario.second
    if is_plain and before and after and shown.shown_outage is not None:
        # Clients may be held before the fault, and need a moment to find the new master.
        longest, shortest = min(after) - max(before), min(after) - seen.injected
        if not shortest - _OUTAGE_SLACK <= shown.shown_outage <= longest + _OUTAGE_SLACK:
            yield f"the page shows an outage of {shown.shown_outage:.1f} s, but clients saw {longest:.1f} s"
