"""The topology's deadlines."""

from __future__ import annotations

import random

from services.model.keys import InstanceKey
from services.model.topology.deadlines import Deadlines

A, B, C = (InstanceKey(name, 1) for name in "abc")


def test_take_due_returns_exactly_the_keys_whose_deadline_has_passed() -> None:
    rng, deadlines, wanted = random.Random(5), Deadlines(), dict[InstanceKey, float]()
    for now in range(2000):
        key = rng.choice((A, B, C))
        at = rng.choice((None, now + rng.uniform(0.0, 9.0)))
        deadlines.set(key, at)
        wanted.pop(key, None)
        if at is not None:
            wanted[key] = at
        due = {key for key, at in wanted.items() if at <= now}
        assert sorted(deadlines.take_due(now)) == sorted(due)
        wanted = {key: at for key, at in wanted.items() if key not in due}
