"""Derives the required outcome of a trial from the fault and the servers' own state.

The node's records are used for two facts only: whether a recovery began before a restarted master was back,
and whether its outlook warned of an outage. A warning is needed to excuse an outage, but is never enough.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

from tests.trials.evidence import Evidence
from tests.trials.scenario import (
    DEATHS,
    MASTER,
    NODE,
    NOT_APPLYING,
    ONLY_RECEIVING,
    RESTARTS,
    Condition,
    Fault,
    Scenario,
)

_CANNOT_HAND_OVER = NOT_APPLYING | {Condition.FILTERED}
_INELIGIBLE = _CANNOT_HAND_OVER | {Condition.MUST_NOT}


class Duty(Enum):
    STAY = "the master must stay"
    FAIL_OVER = "a client must commit without human action"
    PROMOTE = "a replica must be promoted, but may need a command before it can commit"
    MAY_REFUSE = "the failover may be refused"


@dataclass(frozen=True, slots=True)
class Expectation:
    duty: Duty
    why: str
    foreseeable: bool = True
    """False if it depends on which replica happened to receive the last transaction, or on a restart."""


def master_fails(scenario: Scenario) -> bool:
    return scenario.fault in DEATHS | RESTARTS | {Fault.ISOLATED_WITH_VICTIM}


def is_cut(scenario: Scenario, name: str, other: str) -> bool:
    return not {(name, other), (other, name)}.isdisjoint(scenario.cuts())


def expect(evidence: Evidence) -> Expectation:
    expected = _from_servers(evidence)
    if expected.duty in (Duty.PROMOTE, Duty.MAY_REFUSE) and _is_bound_by_outlook(evidence, expected):
        return Expectation(Duty.FAIL_OVER, f"the outlook promised writes ({expected.why})")
    return expected


def is_bound_by_outlook(evidence: Evidence) -> bool:
    """Return whether the outlook promised writes after the master's failure, and could know what followed."""
    return _is_bound_by_outlook(evidence, _from_servers(evidence))


def _is_bound_by_outlook(evidence: Evidence, expected: Expectation) -> bool:
    scenario, odd = evidence.scenario, evidence.scenario.surroundings.odd
    closed = evidence.unaided.get(scenario.closed)
    # A closed replica is promoted before an eligible one only if it alone received the last transaction.
    is_closed_by_chance = bool(closed and closed.writable) and (
        odd.late or bool({*eligible_replicas(evidence)} - {scenario.closed})
    )
    return (
        master_fails(scenario)
        and evidence.rehearsal.promises_writes
        and expected.foreseeable
        and not scenario.victim
        and not is_closed_by_chance
    )


def _from_servers(evidence: Evidence) -> Expectation:
    scenario = evidence.scenario
    if not master_fails(scenario):
        return Expectation(Duty.STAY, "the master is healthy")
    if scenario.fault is Fault.RESTART:
        return _after_promotion(evidence, "the master is back, unless it was replaced")
    if scenario.fault is Fault.RESTART_READ_ONLY and not evidence.recoveries:
        return Expectation(
            Duty.MAY_REFUSE, "the master was back, read-only, before a recovery began", foreseeable=False
        )
    if _successor_is_back(evidence):
        return Expectation(
            Duty.MAY_REFUSE, "the new master was back, read-only, before its own recovery began"
        )
    direct = _survivors(evidence, MASTER)
    eligible = eligible_replicas(evidence)
    refusal = _refusal_if_writes_at_risk if evidence.before[MASTER].lossless else _refusal_without_lossless
    unsafe = refusal(evidence, direct)
    if not eligible:
        is_stuck_ahead = (
            unsafe is not None
            and scenario.ahead in direct
            and scenario.condition_of(scenario.ahead) in _CANNOT_HAND_OVER
        )
        is_foreseeable = unsafe is None or unsafe.foreseeable or not is_stuck_ahead
        return Expectation(Duty.MAY_REFUSE, "no surviving replica is eligible", is_foreseeable)
    if all(scenario.condition_of(name) is Condition.DOWNTIMED for name in direct):
        return Expectation(Duty.MAY_REFUSE, "all surviving replicas are downtimed")
    return unsafe or _after_promotion(evidence, f"{', '.join(eligible)} can be promoted safely")


def _successor_is_back(evidence: Evidence) -> bool:
    victim = evidence.scenario.victim
    state = evidence.unaided.get(victim)
    was_promoted = any(recovery.successor == victim for recovery in evidence.recoveries)
    was_recovered = any(recovery.failed == victim for recovery in evidence.recoveries)
    return state is not None and not state.writable and was_promoted and not was_recovered


def eligible_replicas(evidence: Evidence) -> list[str]:
    scenario = evidence.scenario
    return [
        name
        for name in _survivors(evidence, MASTER)
        if scenario.condition_of(name) not in _INELIGIBLE and scenario.co_master in ("", name)
    ]


def _survivors(evidence: Evidence, source: str) -> list[str]:
    scenario = evidence.scenario
    return [
        name
        for name, state in evidence.before.items()
        if state.source == source and name not in (MASTER, scenario.victim)
    ]


def _refusal_if_writes_at_risk(evidence: Evidence, direct: list[str]) -> Expectation | None:
    """Return an expectation that allows a refusal if acknowledged writes are at risk.

    An acknowledged write is on ``wait_count`` replicas. It is at risk if that many cannot supply it.
    """
    scenario = evidence.scenario
    acknowledging = {
        name for name, state in evidence.before.items() if state.source == MASTER and state.acknowledges
    }
    unknown = acknowledging & {scenario.victim}
    received = {name: evidence.unaided[name].received for name in direct if name in evidence.unaided}
    stuck = {name for name in scenario.names if scenario.condition_of(name) in _CANNOT_HAND_OVER}
    stuck |= {scenario.closed} - {
        *eligible_replicas(evidence)
    }  # no replica can fetch from it, but it can be promoted
    usable = [at for name, at in received.items() if name not in stuck]
    ahead = {name for name in acknowledging if received.get(name, 0) > max(usable, default=0)}
    if scenario.fault in RESTARTS and scenario.ahead in acknowledging:  # the others have caught up since
        ahead |= {scenario.ahead} & stuck
    if len(unknown | ahead) < scenario.wait_count:
        return None
    why = f"acknowledged writes may exist only on {', '.join(sorted(unknown | ahead))}"
    return Expectation(Duty.MAY_REFUSE, why, foreseeable=not ahead)


def _refusal_without_lossless(evidence: Evidence, direct: list[str]) -> Expectation | None:
    """Allow a refusal for confirmed writes that a replica could supply once it is back, or started."""
    scenario, victim = evidence.scenario, evidence.before.get(evidence.scenario.victim)
    is_semi_sync = scenario.durability == "timeout" and scenario.wait_count == 1
    if is_semi_sync and victim is not None and victim.source == MASTER and victim.acknowledges:
        return Expectation(Duty.MAY_REFUSE, f"acknowledged writes may exist only on {scenario.victim}")
    received = {name: evidence.unaided[name].received for name in direct if name in evidence.unaided}
    usable = [at for name, at in received.items() if scenario.condition_of(name) not in _CANNOT_HAND_OVER]
    for name, at in received.items():
        # A master that has returned has given the others what only this replica had during the failure.
        was_ahead = scenario.fault is Fault.RESTART_READ_ONLY and name == scenario.ahead
        if (
            usable
            and scenario.condition_of(name) is Condition.SQL_STOPPED
            and (was_ahead or at > max(usable))
        ):
            return Expectation(Duty.MAY_REFUSE, f"only the stopped {name} has the last writes", False)
    return None


def _after_promotion(evidence: Evidence, why: str) -> Expectation:
    scenario = evidence.scenario
    direct = _survivors(evidence, MASTER)
    # A replica that restarted with the master may be back in time to be promoted.
    candidates = [*direct, scenario.victim]
    promoted = [name for name in candidates if name in evidence.unaided and evidence.unaided[name].writable]
    if scenario.closed in promoted:
        return Expectation(Duty.PROMOTE, f"{scenario.closed} was promoted, and locks out clients")
    below = [name for source in promoted for name in _survivors(evidence, source)]
    followers = [
        name for name in direct + below if name not in promoted and can_acknowledge(scenario, name, promoted)
    ]
    if promoted and evidence.before[MASTER].lossless and len(followers) < scenario.wait_count:
        return Expectation(Duty.PROMOTE, "too few replicas are left to acknowledge")
    return Expectation(Duty.FAIL_OVER, why)


def can_acknowledge(scenario: Scenario, name: str, masters: Iterable[str]) -> bool:
    """Return whether a replica can be relied on to receive the commits of these masters."""
    condition = scenario.condition_of(name)
    if condition in ONLY_RECEIVING:  # it may have to fetch its relay log again
        return Condition.PURGED not in map(scenario.condition_of, masters)
    return condition not in NOT_APPLYING


def counts_as_master(scenario: Scenario, name: str) -> bool:
    """Return whether commits on this server end the outage.

    Those on an isolated master do not, because only the clients on its side can reach it.
    """
    return not (master_fails(scenario) and is_cut(scenario, NODE, name))


def must_converge(evidence: Evidence) -> list[str]:
    """Return the running replicas that are not reported lost, nor downstream of a lost one or a cut link."""
    excused = (
        evidence.reported_lost
        | {MASTER}
        | {recovery.failed for recovery in evidence.recoveries if recovery.successor}
    )
    excused |= {
        name
        for name in evidence.after
        if evidence.master == MASTER and is_cut(evidence.scenario, MASTER, name)
    }
    return [
        name
        for name in evidence.after
        if name != evidence.master and excused.isdisjoint(evidence.chain(name))
    ]
