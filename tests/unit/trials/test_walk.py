"""The seeds of the walks cover every event, each replays from its file, and its events decide its tier."""

from __future__ import annotations

import json
from dataclasses import asdict, replace
from itertools import pairwise

import pytest
from pydantic import TypeAdapter

from tests.trials.walks.generator import walk_of
from tests.trials.walks.tiers import tier_of
from tests.trials.walks.walk import VARIANTS, Kind, Pace, Step, Walk

WALKS = [walk_of(seed, (3,)) for seed in range(1, 401)]


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
def test_400_seeds_cover_every_event(flavour: str) -> None:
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
        assert walk_of(int(walk.name), (3,)) == adapter.validate_json(json.dumps(asdict(walk))) == walk


CRASH = Step(Kind.FAULT, "kill", pace=Pace.HEALED)
SWITCH = Step(Kind.PROMOTION, "switch", pace=Pace.HEALED)


@pytest.mark.parametrize(
    ("steps", "tier"),
    [
        ((replace(CRASH, pace=Pace.AT_ONCE, lasts=2), CRASH, Step(Kind.PROCEDURE, "restore a cluster")), 1),
        ((CRASH, SWITCH, CRASH), 2),
        ((replace(CRASH, lasts=1), SWITCH), 3),
        ((replace(CRASH, pace=Pace.SOON), SWITCH), 3),
        ((replace(SWITCH, pace=Pace.AT_ONCE), CRASH), 3),
        ((replace(SWITCH, variant="after a crash"),), 3),
    ],
)
def test_a_manual_change_is_in_tier_2_only_if_it_overlaps_nothing(steps: tuple[Step, ...], tier: int) -> None:
    assert tier_of(replace(WALKS[0], steps=steps)) == tier


@pytest.mark.parametrize("tier", [1, 2, 3])
def test_walks_of_each_tier_can_be_drawn(tier: int) -> None:
    assert {tier_of(walk_of(seed, (tier,))) for seed in range(20)} == {tier}
