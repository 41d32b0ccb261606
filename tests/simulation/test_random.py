"""Runs 300 seeds of random faults against raft. ``scripts/simulate-raft --seeds 10000`` runs more.

The faults are one-way partitions; lost, duplicated and delayed messages; pauses; crashes before and after
each disk transaction; lost and slow disks; clock drift; and leadership transfers. The invariants are in
``checker``.
"""

from __future__ import annotations

import pytest

from tests.simulation.changes import simulate_member_changes
from tests.simulation.chaos import simulate_faults

_SEEDS_PER_TEST = 30
_FIRST_SEEDS = [
    first if first < 90 else pytest.param(first, marks=pytest.mark.long)
    for first in range(0, 300, _SEEDS_PER_TEST)
]


@pytest.mark.parametrize("first", _FIRST_SEEDS)
def test_random_faults_violate_no_raft_invariant_during_membership_changes(first: int) -> None:
    """Members change by rolling restarts or by requests. A change may be reverted, or hit by a fault."""
    acknowledged = changes = 0
    for seed in range(first, first + _SEEDS_PER_TEST):
        try:
            world, done = simulate_member_changes(seed)
        except Exception as error:
            pytest.fail(f"scripts/simulate-raft --changes --first {seed} --seeds 1: {error!r}")
        acknowledged += len(world.checker.acknowledged)
        changes += done
    assert acknowledged > 15 * _SEEDS_PER_TEST, "little was done: the chaos allows nothing"
    assert changes > _SEEDS_PER_TEST / 2, "few changes were agreed on"


@pytest.mark.parametrize("first", _FIRST_SEEDS)
def test_random_faults_violate_no_raft_invariant(first: int) -> None:
    acknowledged = terms = 0
    for seed in range(first, first + _SEEDS_PER_TEST):
        try:
            world = simulate_faults(seed)
        except Exception as error:
            pytest.fail(f"scripts/simulate-raft --first {seed} --seeds 1: {error!r}")
        acknowledged += len(world.checker.acknowledged)
        terms += len(world.checker.leaders)
    assert acknowledged > 20 * _SEEDS_PER_TEST, "little was done: the chaos allows nothing"
    assert terms > 3 * _SEEDS_PER_TEST, "few elections: there is no chaos"
