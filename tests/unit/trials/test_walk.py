"""The seeds of the walks cover every event, and each replays from its file."""

from __future__ import annotations

import json
from dataclasses import asdict
from itertools import pairwise

import pytest
from pydantic import TypeAdapter

from tests.trials.walks.generator import walk_of
from tests.trials.walks.walk import VARIANTS, Kind, Pace, Walk

WALKS = [walk_of(seed) for seed in range(1, 201)]


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
def test_200_seeds_cover_every_event(flavour: str) -> None:
    walks = [walk for walk in WALKS if walk.flavour == flavour]
    steps = [step for walk in walks for step in walk.steps]
    during_copy = {
        step.kind for walk in walks for before, step in pairwise(walk.steps) if before.pace is Pace.COPYING
    }

    assert {(step.kind, step.variant) for step in steps} == {
        (kind, variant) for kind in Kind for variant in VARIANTS[kind]
    }
    assert during_copy == set(Kind) - {Kind.DEATH}
    assert {step.pace for step in steps} == set(Pace)
    assert {len(walk.steps) for walk in walks} == set(range(8, 16))
    assert {len(walk.cluster.names) for walk in walks} == {2, 3, 4}
    assert len({(walk.is_managed, walk.schema) for walk in walks}) == 6


def test_a_walk_replays_from_its_seed_and_from_its_file() -> None:
    adapter = TypeAdapter(Walk)
    for walk in WALKS:
        assert walk_of(int(walk.name)) == adapter.validate_json(json.dumps(asdict(walk))) == walk
