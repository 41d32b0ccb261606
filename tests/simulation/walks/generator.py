"""Draws a simulated walk from a seed: the events of a real walk, and the settings of the simulation."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import replace

from tests.simulation.walks.frozen import FrozenWalk
from tests.trials.walks.generator import walk_of
from tests.trials.walks.tiers import PROMISED_TIERS
from tests.trials.walks.walk import Kind, Walk

_KINDS_IN_A_GROUP = {Kind.FAULT, Kind.POWER_LOSS, Kind.NODE_DOWN, Kind.ROLLING_RESTART, Kind.REPLICAS_LOST}


def draw_walk(seed: int, tiers: Sequence[int] = PROMISED_TIERS) -> FrozenWalk:
    rng, in_group = random.Random(seed), seed % 25 == 24 and 1 in tiers
    walk = _for_a_group(walk_of(seed, (1,))) if in_group else walk_of(seed, tiers)
    return FrozenWalk(
        walk=walk,
        timing_seed=seed,
        recovers_read_only_master=not walk.is_managed and rng.random() < 0.4,
        can_save=rng.random() < 0.85,
        in_group=in_group,
    )


def _for_a_group(walk: Walk) -> Walk:
    """Remove semi-sync, and the events that are not simulated for a member of a group."""
    return replace(
        walk,
        cluster=replace(walk.cluster, policy="", durability="async"),
        steps=tuple(step for step in walk.steps if step.kind in _KINDS_IN_A_GROUP),
    )
