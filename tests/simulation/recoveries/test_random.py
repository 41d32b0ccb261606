"""Seeds of chaos (``story``) and of imperfect clusters (``trial``); ``scripts/simulate`` runs any number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest

from tests.simulation.recoveries.story import story
from tests.simulation.recoveries.trial import trial
from tests.simulation.recoveries.world import World

_SEEDS_PER_TEST = 200


def _batches(short: int, in_all: int) -> list[object]:
    firsts = range(0, in_all, _SEEDS_PER_TEST)
    return [first if first < short else pytest.param(first, marks=pytest.mark.long) for first in firsts]


def _outcomes(run: Callable[[int], World], command: str, first: int) -> Counter[str]:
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
def test_no_seed_breaks_a_promise(first: int) -> None:
    counts = _outcomes(story, "scripts/simulate", first)
    assert counts["promotions"] > 0.35 * _SEEDS_PER_TEST, "there is no chaos, or no recovery"
    assert counts["writable in the end"] > 0.85 * _SEEDS_PER_TEST


@pytest.mark.parametrize("first", _batches(600, 10_000))
def test_imperfect_clusters_fail_over_whenever_that_is_safe(first: int) -> None:
    counts = _outcomes(trial, "scripts/simulate --trials", first)
    assert counts["required a failover"] > 0.35 * _SEEDS_PER_TEST, "the oracle demands too little"
    assert counts["rightly refused"]
    assert counts["must not fail over"]


@pytest.mark.parametrize("run", [story, trial])
def test_a_seed_replays(run: Callable[[int], World]) -> None:
    one, again = ([run(seed).told for seed in range(10)] for _ in range(2))
    assert one == again
    assert max(map(len, one)) > 5


@pytest.mark.parametrize(
    ("seed", "outcome"),
    [
        pytest.param(4798, "needed a command to commit", id="the successor dies with the only copy"),
        pytest.param(4512, "rightly refused", id="a co-master becomes eligible"),
        pytest.param(5693, "required a failover", id="semi-sync is disabled just before"),
    ],
)
def test_rare_sequences(seed: int, outcome: str) -> None:
    assert trial(seed).outcome == outcome
