"""Simulated trials with sequences of events that random seeds rarely produce."""

from __future__ import annotations

import pytest

from tests.simulation.recoveries.trial import Trial
from tests.trials.scenario import Change, Condition, Event, Fault, Replica, Scenario, SecondFailure

_CASES = [  # the scenario, the seed of its timing, and the expected outcome
    (
        Scenario(
            name="the successor dies with the only copy",
            flavour="mariadb",
            durability="lossless",
            replicas=(Replica("a"), Replica("b"), Replica("c")),
            order=("m", "b", "a", "c"),
            relay_log_recovery=True,
            performance_schema=True,
            history=(Event(Change.FAILOVER, "b", late=True),),
            ahead="b",
            fault=Fault.KILL,
            victim="b",
            second=SecondFailure("killed"),
        ),
        4798,
        "needed a command to commit",
    ),
    (
        Scenario(
            name="a co-master becomes eligible",
            flavour="mariadb",
            durability="lossless",
            replicas=(
                Replica("a", Condition.MUST_NOT),
                Replica("b", Condition.MAINTENANCE, source="a", acknowledges=False),
                Replica("c", Condition.PURGED, acknowledges=False),
                Replica("d", Condition.PURGED),
                Replica("e", Condition.BACKUP_LOCK),
            ),
            co_master="a",
            order=("m", "b", "c", "d", "e", "a"),
            history=(Event(Change.RELOCATE, "d", before="a"),),
            idle=True,
            ahead="a",
            fault=Fault.KILL,
            victim="e",
            second=SecondFailure("killed", together=True),
        ),
        4512,
        "rightly refused",
    ),
    (
        Scenario(
            name="semi-sync is disabled just before",
            flavour="mysql",
            durability="lossless",
            replicas=(
                Replica("a", acknowledges=False),
                Replica("b", acknowledges=False),
                Replica("c", Condition.SQL_STOPPED),
            ),
            order=("b", "m", "c", "a"),
            relay_log_recovery=True,
            history=(Event(Change.TAKEOVER, "b"), Event(Change.ACKNOWLEDGING, "b", late=True)),
            idle=True,
            fault=Fault.ISOLATED_WITH_VICTIM,
            victim="b",
            direction="outgoing",
        ),
        5693,
        "required a failover",
    ),
]


@pytest.mark.parametrize(
    ("scenario", "timing_seed", "outcome"), _CASES, ids=[case[0].name for case in _CASES]
)
def test_a_rare_scenario_has_the_expected_outcome(scenario: Scenario, timing_seed: int, outcome: str) -> None:
    simulation = Trial(scenario, timing_seed, verbose=False)
    simulation.run(simulation.play_all())
    assert simulation.outcome == outcome
