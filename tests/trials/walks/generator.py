"""Draws a walk from a seed. Real and simulated servers get the same walk."""

from __future__ import annotations

import itertools
import random
from collections.abc import Sequence
from dataclasses import replace

from tests.trials.scenario import MASTER, Fault, Replica, Scenario, weighted
from tests.trials.walks.tiers import PROMISED_TIERS, tier_of, tier_of_event, with_manual_changes_isolated
from tests.trials.walks.walk import ON_ONE_SERVER, VARIANTS, Kind, Pace, Step, Walk

_WEIGHTS = dict.fromkeys(Kind, 3) | {
    Kind.FAULT: 9,
    Kind.SETTING: 5,
    Kind.POWER_LOSS: 2,
    Kind.NODE_DOWN: 2,
    Kind.REPLICAS_LOST: 2,
    Kind.ROLLING_RESTART: 2,
    Kind.FORCED_FAILOVER: 2,
    Kind.DEATH: 0,
}
_FINISHED_WORK = {"switch", "all servers", "reinstalled", "split off", "replica writable"}
_POLICIES = {"": 3, "lossless.block": 3, "lossless.continue": 3}


def walk_of(seed: int, tiers: Sequence[int] = PROMISED_TIERS) -> Walk:
    """Draw a walk of one of these tiers."""
    rng = random.Random(f"walk {seed}")
    tier = rng.choice(tiers)
    walks = (_draw_walk(rng, seed, tier) for _ in itertools.count())
    return next(walk for walk in walks if tier_of(walk) == tier)


def _draw_walk(rng: random.Random, seed: int, tier: int) -> Walk:
    policy = weighted(rng, _POLICIES)
    replicas = [Replica(name) for name in "abc"[: weighted(rng, {1: 3, 2: 5, 3: 2})]]
    if len(replicas) > 1 and rng.random() < 0.15 * len(replicas):
        replicas[-1] = replace(replicas[-1], source=replicas[-2].name)
    names = [MASTER, *(replica.name for replica in replicas)]
    relay_log = weighted(rng, {"default": 2, "recovered": 1, "synced": 1})
    cluster = Scenario(
        name=str(seed),
        flavour="mysql" if seed % 2 else "mariadb",
        durability="lossless" if policy else weighted(rng, {"lossless": 4, "timeout": 1, "async": 1}),
        replicas=tuple(replicas),
        fault=Fault.KILL,
        order=tuple(rng.sample(names, len(names))),
        relay_log_recovery=relay_log == "recovered",
        performance_schema=rng.random() < 0.3,
        policy=policy,
    )
    return Walk(
        cluster=cluster,
        rejoin_policy="rebuild" if policy else rng.choice(("none", "auto", "rebuild")),
        schema=weighted(rng, {"InnoDB": 4, "MyISAM": 1, "binlog filter": 1}),
        sync_relay_log=relay_log == "synced",
        steps=_steps(rng, names, tier),
    )


def _steps(rng: random.Random, names: list[str], tier: int) -> tuple[Step, ...]:
    count = rng.randint(8, 15)
    steps: list[Step] = []
    while len(steps) < count:
        step = _step(rng, names)
        if tier_of_event(step) > tier:
            continue
        is_finished = step.variant in _FINISHED_WORK or step.kind is Kind.PROCEDURE
        if is_finished and len(steps) + 1 < count and rng.random() < 0.6:
            steps += [replace(step, pace=Pace.AT_ONCE, lasts=1), Step(Kind.DEATH, "killed", order=step.order)]
        else:
            steps.append(step)
    return with_manual_changes_isolated(steps) if tier == 2 else tuple(steps)


def _step(rng: random.Random, names: list[str]) -> Step:
    kind = weighted(rng, _WEIGHTS)
    variant = rng.choice(VARIANTS[kind])
    pace = weighted(rng, {Pace.AT_ONCE: 2, Pace.SOON: 3, Pace.HEALED: 5})
    may_hit_master = variant in ON_ONE_SERVER
    return Step(
        kind,
        variant,
        pace=Pace.COPYING if kind is Kind.REBUILD else pace,
        lasts=weighted(rng, {0: 6, 1: 3, 2: 1}) or int(kind is Kind.NODE_DOWN),
        on_master=may_hit_master and rng.random() < 0.6,
        order=tuple(rng.sample(names, len(names))),
        direction=rng.choice(("both", "both", "outgoing", "incoming")),
    )
