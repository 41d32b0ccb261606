"""Draws the settings and neighbours of a trial's servers. This module is pure.

They have their own random stream, so they do not affect the cluster, history and fault of a seed.
"""

from __future__ import annotations

import random
from dataclasses import replace

from tests.trials.scenario import (
    ABSENT,
    MASTER,
    Change,
    Effect,
    OddReplica,
    Reader,
    Scenario,
    Surroundings,
    weighted,
)

_SETTINGS = {
    Effect.CLOSED: [("offline_mode", "ON")],
    Effect.WEAKER: [("sync_binlog", "0"), ("innodb_flush_log_at_trx_commit", "0")],
    Effect.DIFFERENT: [("sql_mode", "NO_ENGINE_SUBSTITUTION"), ("time_zone", "-05:00")],
}


def with_surroundings(drawn: Scenario) -> Scenario:
    rng = random.Random(f"surroundings of {drawn.name}")
    surroundings = Surroundings(
        stock_reconnect=rng.random() < 0.4,
        report_host=rng.random() < 0.6,
        session_defaults=rng.random() < 0.3,
        binlogs=weighted(rng, {"plain": 2, "compressed": 1, "encrypted": 1}),
        reader=rng.choice(list(Reader)) if rng.random() < 0.4 else None,
        odd=_odd_replica(rng, drawn) if rng.random() < 0.6 else None,
    )
    return replace(drawn, surroundings=surroundings)


def _odd_replica(rng: random.Random, drawn: Scenario) -> OddReplica | None:
    can_close = drawn.flavour == "mysql"  # MariaDB has no offline_mode
    effect = weighted(rng, {Effect.CLOSED: 3 * can_close, Effect.WEAKER: 2, Effect.DIFFERENT: 1})
    excluded = {event.server for event in drawn.history if event.change in (Change.TAKEOVER, Change.FAILOVER)}
    if effect is Effect.CLOSED:  # it would lock out its own replicas
        excluded |= {
            *drawn.initial_layout().sources.values(),
            *(replica.source for replica in drawn.replicas),
        }
    weights = {
        replica.name: 4 if replica.source == MASTER else 1
        for replica in drawn.replicas
        if replica.name not in excluded and replica.condition not in ABSENT
    }
    if not weights:
        return None
    name, (variable, value) = weighted(rng, weights), rng.choice(_SETTINGS[effect])
    if variable == "innodb_flush_log_at_trx_commit" and name == drawn.victim:
        value = "2"  # with 0, SIGKILL loses rows whose GTIDs the server keeps
    return OddReplica(name, effect, variable, value, late=rng.random() < 0.3)
