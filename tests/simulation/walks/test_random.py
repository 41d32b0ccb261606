"""Runs fixed seeds of simulated walks. ``scripts/simulate --walks`` runs any number of seeds."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation.walks.walk import walk

_SEEDS_PER_TEST = 25
_SHORT, _TOTAL = (25,), 2000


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


@pytest.mark.parametrize(
    "seed",
    [
        *(2647641, 2647778, 2648439, 2648784, 1037896, 1038005, 1038027, 1038085, 1038153, 1038237, 1038333),
        *(2406914, 2407025, 3539550, 2407076, 3536539, 3537025, 6974835, 6975396),
        *(8666351, 8666378, 8666608, 8914911, 8915037, 8915059, 8915111, 8915301, 1419),
        *(6570069, 6570186, 6570341, 6570521, 6570677, 7173321, 2854168),
        *(2855205, 2855893, 6569879, 5981006, 5981187, 5981303, 5981542, 5981568, 5981819),
        *(5981877, 5981975, 5982091, 2229804, 4605115),
        *(7066311, 7066498, 7066670, 7066689, 7066829, 7066943, 7067198),
        *(3578911, 3578207, 3578488, 8742578, 2488241, 8410755, 8411089, 6482318, 6483667, 6484124),
        *(2626176, 2627080, 6876412, 2626879, 5440915, 5440959, 5441085, 6876138, 5439616, 5440587),
        *(4528115, 2561611, 3230970, 3232282, 2560723, 3165831, 6529978, 3227020),
    ],
)
def test_regression_seeds_end_with_a_recovered_cluster(seed: int) -> None:
    assert walk(seed).outcome.endswith("in the end")


def test_the_same_seed_produces_the_same_log() -> None:
    assert walk(1).log_lines == walk(1).log_lines
