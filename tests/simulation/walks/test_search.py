"""Runs the parts of the bounded search that fit into a test run. ``scripts/simulate --walks`` runs all."""

from __future__ import annotations

from itertools import islice

import pytest

from tests.simulation.walks.__main__ import main
from tests.simulation.walks.search import PARTS
from tests.simulation.walks.walk import play
from tests.trials.walks.tiers import PROMISED_TIERS, tier_of


def test_the_search_contains_only_walks_of_the_promised_tiers() -> None:
    tiers = {tier_of(series[0].walk) for part in PARTS.values() for series in part()}
    assert tiers == set(PROMISED_TIERS)


def test_the_leader_stops_after_the_given_step_and_the_next_one_heals_the_cluster() -> None:
    series = next(iter(PARTS["interruptions"]()))
    for frozen in islice(series, 2, 5):
        assert not play(frozen).steps_until_stop


@pytest.mark.long
@pytest.mark.parametrize("part", ["triples", "interruptions"])
def test_a_part_of_the_search_has_no_violation(part: str) -> None:
    assert main(["--search", part]) == 0
