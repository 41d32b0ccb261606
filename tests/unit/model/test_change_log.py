"""The topology's change logs."""

from __future__ import annotations

from services.model.topology.change_log import ChangeLog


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
