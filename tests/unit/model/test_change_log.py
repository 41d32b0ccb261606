"""Logs of changes, and deadlines."""

from __future__ import annotations

import random

from services.model.keys import InstanceKey
from services.model.topology.change_log import ChangeLog
from services.model.topology.deadlines import Deadlines

A, B, C = (InstanceKey(name, 1) for name in "abc")


def test_a_reader_gets_what_has_changed_since_it_last_looked() -> None:
    log: ChangeLog[str] = ChangeLog()
    log.note("ab")
    seen = log.number
    assert set(log.since(0) or ()) == {"a", "b"}
    log.note("b")
    log.note("c")
    assert set(log.since(seen) or ()) == {"b", "c"}
    assert log.since(log.number) == []


def test_for_a_reader_that_comes_too_late_it_is_not_known() -> None:
    log: ChangeLog[int] = ChangeLog(limit=3)
    for number in range(6):
        log.note([number])
    assert log.since(0) is None
    assert log.since(3) == [5, 4, 3]


def test_what_is_due_is_found_whatever_was_set_before() -> None:
    chance, deadlines, wanted = random.Random(5), Deadlines(), dict[InstanceKey, float]()
    for now in range(2000):
        key = chance.choice((A, B, C))
        at = chance.choice((None, now + chance.uniform(0.0, 9.0)))
        deadlines.set(key, at)
        wanted.pop(key, None)
        if at is not None:
            wanted[key] = at
        due = {key for key, at in wanted.items() if at <= now}
        assert sorted(deadlines.take_due(now)) == sorted(due)
        wanted = {key: at for key, at in wanted.items() if key not in due}
