"""Runs fixed seeds of simulated walks. ``scripts/simulate --walks`` runs any number of seeds."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation.walks.walk import walk

_SEEDS_PER_TEST = 10
_SHORT, _TOTAL = (20,), 300


@pytest.mark.parametrize(
    "first",
    [
        first if first in _SHORT else pytest.param(first, marks=pytest.mark.long)
        for first in range(0, _TOTAL, _SEEDS_PER_TEST)
    ],
)
def test_random_walks_violate_no_safety_or_recovery_rule(first: int) -> None:
    counts, failures = Counter[str](), []
    for seed in range(first, first + _SEEDS_PER_TEST):
        try:
            counts.update(walk(seed).counts)
        except Exception as error:
            failures.append(f"scripts/simulate --walks --seed {seed}: {error!r}")
    assert not failures, "\n".join(failures)
    assert counts["promotions"] > _SEEDS_PER_TEST / 2, "there are no faults, or no failovers"
    assert counts["automatic rebuilds"] + counts["requested rebuilds"]


def test_the_same_seed_produces_the_same_log() -> None:
    assert walk(1).log_lines == walk(1).log_lines
