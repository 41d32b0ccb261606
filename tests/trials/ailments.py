"""Draws a condition for one healthy replica, and a privileged application account. This module is pure.

They have their own random stream, so they do not affect the rest of a seed's scenario.
"""

from __future__ import annotations

import random
from dataclasses import replace

from tests.trials.operations import must_take_over
from tests.trials.oracle import master_fails
from tests.trials.scenario import (
    ABSENT,
    MASTER,
    NOT_APPLYING,
    ONLY_RECEIVING,
    Condition,
    Replica,
    Scenario,
    is_feasible,
    weighted,
)

AILMENTS = (
    Condition.SQL_STOPPED,
    Condition.SQL_BROKEN,
    Condition.RELAY_LOG_TORN,
    Condition.ERRANT,
    Condition.WRITABLE,
)


def with_ailments(drawn: Scenario) -> Scenario:
    """Return the scenario with its ailments. It must already have its operation or policy."""
    rng = random.Random(f"ailments of {drawn.name}")
    share = 0.75 if drawn.operation else 0.5
    drawn = replace(drawn, privileged=rng.random() < share and drawn.flavour == "mariadb")
    weights = {drawn: 5}
    for replica in drawn.replicas:
        for condition in AILMENTS:
            ailing = replace(replica, condition=condition)
            replicas = tuple(ailing if other is replica else other for other in drawn.replicas)
            changed = replace(drawn, replicas=replicas)
            if replica.condition is Condition.HEALTHY and is_feasible(changed) and _suits(changed, ailing):
                weights[changed] = _weight(drawn, changed, ailing)
    return weighted(rng, weights)


def _weight(drawn: Scenario, changed: Scenario, ailing: Replica) -> int:
    if drawn.operation and must_take_over(drawn) and not must_take_over(changed):
        return 1  # a refused takeover tests little
    return 25 if has_to_acknowledge(changed, ailing) else 5


def has_to_acknowledge(scenario: Scenario, replica: Replica) -> bool:
    """Return whether the replica does not apply, and a new master has too few other replicas."""
    return (
        scenario.durability == "lossless"
        and replica.condition in ONLY_RECEIVING
        and replica.source == MASTER
        and replica.name != scenario.victim
        and 0 < len(_applying_survivors(scenario)) <= scenario.wait_count
    )


def _applying_survivors(scenario: Scenario) -> list[Replica]:
    return [
        replica
        for replica in scenario.replicas_of(MASTER)
        if replica.condition not in ABSENT | NOT_APPLYING and replica.name != scenario.victim
    ]


def _suits(scenario: Scenario, replica: Replica) -> bool:
    if replica.condition is Condition.WRITABLE:  # two writable co-masters are another kind of cluster
        return replica.name != scenario.co_master
    if replica.condition not in (Condition.SQL_BROKEN, Condition.RELAY_LOG_TORN):
        return True
    if scenario.condition_of(replica.source) is not Condition.HEALTHY:  # it must receive one more transaction
        return False
    if scenario.operation or not master_fails(scenario):
        return True
    # It cannot be promoted, so another replica must remain that can.
    return any(
        other.condition in (Condition.HEALTHY, Condition.LAGGING, Condition.PURGED, Condition.ERRANT)
        and scenario.co_master in ("", other.name)
        for other in _applying_survivors(scenario)
    )
