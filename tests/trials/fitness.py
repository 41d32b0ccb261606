"""The rules for a replica whose settings differ from the master's. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.trials.evidence import Evidence
from tests.trials.oracle import eligible_replicas
from tests.trials.scenario import MASTER, Condition, Effect, Fault, Scenario

OPENING = "SET GLOBAL offline_mode = OFF"
_SILENCING = frozenset({Fault.KILL, Fault.HOST_LOST, Fault.HANG})
"""After these faults the master sends nothing more."""


def unfit_successor(seen: Evidence) -> Iterator[str]:
    """Yield the violations in the choice of the successor."""
    scenario, odd = seen.scenario, seen.scenario.surroundings.odd
    if odd is None or odd.name not in seen.unaided or odd.name == scenario.victim or scenario.second:
        return
    received = {name: state.received for name, state in seen.unaided.items()}
    promoted = next((name for name, one in seen.unaided.items() if one.writable and name != MASTER), "")
    others = [name for name in eligible_replicas(seen) if name != odd.name and name in received]
    if promoted == odd.name and odd.effect is Effect.CLOSED:
        # No replica can fetch from it, so the others still have only what they had.
        if level := [name for name in others if received[name] >= received[odd.name]]:
            yield f"{odd.name} was promoted despite {odd.variable}, although {level[0]} had the same data"
    elif promoted == odd.name and odd.effect is Effect.WEAKER:
        if equal := [name for name in others if _is_otherwise_equal(seen, odd.name, name)]:
            yield f"{odd.name} was promoted despite {odd.variable}, although {equal[0]} was otherwise equal"
    elif promoted and odd.effect is not Effect.CLOSED and scenario.ahead == odd.name:
        is_healthy = scenario.condition_of(odd.name) is Condition.HEALTHY
        if is_healthy and received[promoted] <= seen.before[odd.name].received:
            yield f"{promoted} was promoted without the last transaction of {odd.name}"


def _is_otherwise_equal(seen: Evidence, odd: str, other: str) -> bool:
    """A sibling catches up after a promotion, so its data are known to be equal only if no client wrote."""
    scenario = seen.scenario
    is_quiet = scenario.ahead or (scenario.idle and not scenario.in_flight)
    return (
        bool(is_quiet)
        and scenario.ahead != odd
        and scenario.fault in _SILENCING
        and not scenario.policy  # its zones enter the ranking
        and scenario.condition_of(other) is Condition.HEALTHY
        and not scenario.replicas_of(odd)
        and not scenario.replicas_of(other)
        and seen.before[other].acknowledges == seen.before[odd].acknowledges
    )


def unreported_settings(seen: Evidence) -> Iterator[str]:
    """Yield what the recovery that promoted the replica should have said."""
    odd = seen.scenario.surroundings.odd
    if odd is None:
        return
    for recovery in seen.recoveries:
        # A successor also takes over the replicas of an intermediate master.
        is_promotion = recovery.failed == MASTER or any(
            one.failed == MASTER and one.successor == recovery.failed for one in seen.recoveries
        )
        if recovery.successor != odd.name or not recovery.ended or not is_promotion:
            continue
        if odd.effect is not Effect.CLOSED:
            yield from unnamed_variable(seen.scenario, recovery.successor, recovery.text)
            continue
        if recovery.successful:
            yield f"IsSuccessful, but {odd.name} has {odd.variable} = {odd.value}"
        if OPENING not in recovery.text:
            yield f"the recovery does not name `{OPENING}` for {odd.name}"


def unnamed_variable(scenario: Scenario, successor: str, text: str) -> Iterator[str]:
    odd = scenario.surroundings.odd
    if odd and odd.name == successor and not re.search(rf"\b{odd.variable}\b", text):
        yield f"{odd.name} was promoted with {odd.variable} = {odd.value}, and the result does not say so"
