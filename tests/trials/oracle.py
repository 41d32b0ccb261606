"""What must happen in a trial, derived from the fault and the servers' own state.

The node's records are used for one fact only: whether a recovery began before a restarted master was back.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from tests.trials.evidence import Evidence
from tests.trials.scenario import (
    DEATHS,
    MASTER,
    NODE,
    NOT_APPLYING,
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
    """False if it depends on which replica happened to receive the last transaction."""


def master_fails(scenario: Scenario) -> bool:
    return scenario.fault in DEATHS | RESTARTS | {Fault.ISOLATED_WITH_VICTIM}


def is_cut(scenario: Scenario, one: str, other: str) -> bool:
    return not {(one, other), (other, one)}.isdisjoint(scenario.cuts())


def expect(seen: Evidence) -> Expectation:
    scenario = seen.scenario
    if not master_fails(scenario):
        return Expectation(Duty.STAY, "the master is healthy")
    if scenario.fault is Fault.RESTART:
        return _after_promotion(seen, "the master is back, unless it was replaced")
    if scenario.fault is Fault.RESTART_READ_ONLY and not seen.recoveries:
        return Expectation(Duty.MAY_REFUSE, "the master was back, read-only, before a recovery began")
    if _successor_is_back(seen):
        return Expectation(
            Duty.MAY_REFUSE, "the new master was back, read-only, before its own recovery began"
        )
    direct = _survivors(seen, MASTER)
    eligible = eligible_replicas(seen)
    if not eligible:
        return Expectation(Duty.MAY_REFUSE, "no surviving replica is eligible")
    if all(scenario.condition_of(name) is Condition.DOWNTIMED for name in direct):
        return Expectation(Duty.MAY_REFUSE, "all surviving replicas are downtimed")
    if seen.before[MASTER].lossless and (unsafe := _unsafe(seen, direct)):
        return unsafe
    return _after_promotion(seen, f"{', '.join(eligible)} can be promoted safely")


def _successor_is_back(seen: Evidence) -> bool:
    victim = seen.scenario.victim
    state = seen.unaided.get(victim)
    was_promoted = any(one.successor == victim for one in seen.recoveries)
    was_recovered = any(one.failed == victim for one in seen.recoveries)
    return state is not None and not state.writable and was_promoted and not was_recovered


def eligible_replicas(seen: Evidence) -> list[str]:
    scenario = seen.scenario
    return [
        name
        for name in _survivors(seen, MASTER)
        if scenario.condition_of(name) not in _INELIGIBLE and scenario.co_master in ("", name)
    ]


def _survivors(seen: Evidence, source: str) -> list[str]:
    scenario = seen.scenario
    return [
        name
        for name, state in seen.before.items()
        if state.source == source and name not in (MASTER, scenario.victim)
    ]


def _unsafe(seen: Evidence, direct: list[str]) -> Expectation | None:
    """An acknowledged write is on ``wait_count`` replicas. It is at risk if as many cannot supply it."""
    scenario = seen.scenario
    acknowledging = {name for name, one in seen.before.items() if one.source == MASTER and one.acknowledges}
    unknown = acknowledging & {scenario.victim}
    received = {name: seen.unaided[name].received for name in direct if name in seen.unaided}
    stuck = {name for name in scenario.names if scenario.condition_of(name) in _CANNOT_HAND_OVER}
    stuck |= {scenario.closed} - {*eligible_replicas(seen)}  # it cannot hand over, but can be promoted
    usable = [at for name, at in received.items() if name not in stuck]
    ahead = {name for name in acknowledging if received.get(name, 0) > max(usable, default=0)}
    if scenario.fault in RESTARTS and scenario.ahead in acknowledging:  # the others have caught up since
        ahead |= {scenario.ahead} & stuck
    if len(unknown | ahead) < scenario.wait_count:
        return None
    why = f"acknowledged writes may exist only on {', '.join(sorted(unknown | ahead))}"
    return Expectation(Duty.MAY_REFUSE, why, foreseeable=not ahead)


def _after_promotion(seen: Evidence, why: str) -> Expectation:
    scenario = seen.scenario
    direct = _survivors(seen, MASTER)
    # A replica that restarted with the master may be back in time to be promoted.
    candidates = [*direct, scenario.victim]
    promoted = [name for name in candidates if name in seen.unaided and seen.unaided[name].writable]
    if scenario.closed in promoted:
        return Expectation(Duty.PROMOTE, f"{scenario.closed} was promoted, and locks out clients")
    below = [name for source in promoted for name in _survivors(seen, source)]
    followers = [
        name
        for name in direct + below
        if name not in promoted and scenario.condition_of(name) not in NOT_APPLYING
    ]
    if promoted and seen.before[MASTER].lossless and len(followers) < scenario.wait_count:
        return Expectation(Duty.PROMOTE, "too few replicas are left to acknowledge")
    return Expectation(Duty.FAIL_OVER, why)


def counts_as_master(scenario: Scenario, name: str) -> bool:
    """Commits on an isolated master reach only the clients on its side, and do not end the outage."""
    return not (master_fails(scenario) and is_cut(scenario, NODE, name))


def must_converge(seen: Evidence) -> list[str]:
    """The running replicas that are not reported lost, nor behind a lost one or a link that stays cut."""
    excused = seen.reported_lost | {MASTER} | {one.failed for one in seen.recoveries if one.successor}
    excused |= {name for name in seen.after if seen.master == MASTER and is_cut(seen.scenario, MASTER, name)}
    return [name for name in seen.after if name != seen.master and excused.isdisjoint(seen.chain(name))]
