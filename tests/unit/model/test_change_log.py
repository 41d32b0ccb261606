"""The topology's change logs and deadlines."""

from __future__ import annotations

import random

from services.model.keys import InstanceKey
from services.model.topology.change_log import ChangeLog
from services.model.topology.deadlines import Deadlines

A, B, C = (InstanceKey(name, 1) for name in "abc")


def test_since_returns_the_changes_after_a_given_number() -> None:
    log: ChangeLog[str] = ChangeLog()
    log.note("ab")
    seen = log.number
    assert set(log.since(0) or ()) == {"a", "b"}
    log.note("b")
    log.note("c")
    assert set(log.since(seen) or ()) == {"b", "c"}
    assert log.since(log.number) == []


def test_since_returns_none_if_the_changes_were_already_dropped() -> None:
    log: ChangeLog[int] = ChangeLog(limit=3)
    for number in range(6):
        log.note([number])
    assert log.since(0) is None
    assert log.since(3) == [5, 4, 3]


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
