"""Runs fixed seeds of random faults and of simulated trials. ``scripts/simulate`` runs any number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest

from tests.simulation.recoveries.random_faults import run_random_faults
from tests.simulation.recoveries.trial import trial
from tests.simulation.recoveries.world import RecoverySimulation

_SEEDS_PER_TEST = 200


def _batches(short: int, total: int) -> list[object]:
    firsts = range(0, total, _SEEDS_PER_TEST)
    return [first if first < short else pytest.param(first, marks=pytest.mark.long) for first in firsts]


def _count_outcomes(run: Callable[[int], RecoverySimulation], command: str, first: int) -> Counter[str]:
    counts, failures = Counter[str](), []
    for seed in range(first, first + _SEEDS_PER_TEST):
        try:
            world = run(seed)
        except Exception as error:
            failures.append(f"{command} --seed {seed}: {error!r}")
        else:
            counts.update({world.outcome: 1, "promotions": world.checker.promotions})
    assert not failures, "\n".join(failures)
    return counts


@pytest.mark.parametrize("first", _batches(200, 2000))
def test_random_faults_violate_no_recovery_invariant(first: int) -> None:
    counts = _count_outcomes(run_random_faults, "scripts/simulate", first)
    assert counts["promotions"] > 0.35 * _SEEDS_PER_TEST, "there is no chaos, or no recovery"
    assert counts["writable in the end"] > 0.85 * _SEEDS_PER_TEST


@pytest.mark.parametrize("first", _batches(600, 10_000))
def test_imperfect_clusters_fail_over_whenever_that_is_safe(first: int) -> None:
    counts = _count_outcomes(trial, "scripts/simulate --trials", first)
    assert counts["required a failover"] > 0.35 * _SEEDS_PER_TEST, "the oracle demands too little"
    assert counts["rightly refused"]
    assert counts["must not fail over"]


@pytest.mark.parametrize("run", [run_random_faults, trial])
def test_the_same_seed_produces_the_same_log(run: Callable[[int], RecoverySimulation]) -> None:
    first_logs, second_logs = ([run(seed).log_lines for seed in range(10)] for _ in range(2))
    assert first_logs == second_logs
    assert max(map(len, first_logs)) > 5
