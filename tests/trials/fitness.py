"""The rules for a replica whose settings differ from the master's. This module is pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.trials.evidence import Evidence
from tests.trials.oracle import eligible_replicas
from tests.trials.scenario import MASTER, Condition, Effect, Fault, Scenario

END_OFFLINE_MODE = "SET GLOBAL offline_mode = OFF"
_SILENCING = frozenset({Fault.KILL, Fault.HOST_LOST, Fault.HANG})
"""After these faults the master sends nothing more."""


def unfit_successor(evidence: Evidence) -> Iterator[str]:
    """Yield the violations in the choice of the successor."""
    scenario, odd = evidence.scenario, evidence.scenario.surroundings.odd
    if odd is None or odd.name not in evidence.unaided or odd.name == scenario.victim or scenario.second:
        return
    received = {name: state.received for name, state in evidence.unaided.items()}
    promoted = next(
        (name for name, state in evidence.unaided.items() if state.writable and name != MASTER), ""
    )
    others = [name for name in eligible_replicas(evidence) if name != odd.name and name in received]
    if promoted == odd.name and odd.effect is Effect.CLOSED:
        # No replica can fetch from it, so the others' positions are unchanged.
        if level := [name for name in others if received[name] >= received[odd.name]]:
            yield f"{odd.name} was promoted despite {odd.variable}, although {level[0]} had the same data"
    elif promoted == odd.name and odd.effect is Effect.WEAKER:
        if equal := [name for name in others if _is_otherwise_equal(evidence, odd.name, name)]:
            yield f"{odd.name} was promoted despite {odd.variable}, although {equal[0]} was otherwise equal"
    elif promoted and odd.effect is not Effect.CLOSED and scenario.ahead == odd.name:
        is_healthy = scenario.condition_of(odd.name) is Condition.HEALTHY
        if is_healthy and received[promoted] <= evidence.before[odd.name].received:
            yield f"{promoted} was promoted without the last transaction of {odd.name}"


def _is_otherwise_equal(evidence: Evidence, odd: str, other: str) -> bool:
    """Return whether two replicas differ only in the one setting.

    A sibling catches up after a promotion, so its data are known to be equal only if no client wrote.
    """
    scenario = evidence.scenario
    is_quiet = scenario.ahead or (scenario.idle and not scenario.in_flight)
    return (
        bool(is_quiet)
        and scenario.ahead != odd
        and scenario.fault in _SILENCING
        and not scenario.policy  # a policy also ranks replicas by zone
        and scenario.condition_of(other) is Condition.HEALTHY
        and not scenario.replicas_of(odd)
        and not scenario.replicas_of(other)
        and evidence.before[other].acknowledges == evidence.before[odd].acknowledges
    )


def unreported_settings(evidence: Evidence) -> Iterator[str]:
    """Yield a violation for each setting of the promoted replica that the recovery failed to report."""
    odd = evidence.scenario.surroundings.odd
    if odd is None:
        return
    for recovery in evidence.recoveries:
        # A successor also takes over the replicas of an intermediate master.
        is_promotion = recovery.failed == MASTER or any(
            other.failed == MASTER and other.successor == recovery.failed for other in evidence.recoveries
        )
        if recovery.successor != odd.name or not recovery.ended or not is_promotion:
            continue
        if odd.effect is not Effect.CLOSED:
            yield from unnamed_variable(evidence.scenario, recovery.successor, recovery.text)
            continue
        if recovery.successful:
            yield f"IsSuccessful, but {odd.name} has {odd.variable} = {odd.value}"
        if END_OFFLINE_MODE not in recovery.text:
            yield f"the recovery does not name `{END_OFFLINE_MODE}` for {odd.name}"


def unnamed_variable(scenario: Scenario, successor: str, text: str) -> Iterator[str]:
    odd = scenario.surroundings.odd
    if odd and odd.name == successor and not re.search(rf"\b{odd.variable}\b", text):
        yield f"{odd.name} was promoted with {odd.variable} = {odd.value}, and the result does not say so"
