"""The rate of changes is limited separately for each caller."""

from __future__ import annotations

from api.change_rate import ChangeRateLimiter


def test_a_caller_gets_an_initial_burst_and_then_a_steady_rate() -> None:
    rate = ChangeRateLimiter()
    assert [rate.is_exceeded("a", 60, now=0.0) for _ in range(8)] == [False] * 6 + [True] * 2
    assert not rate.is_exceeded("b", 60, now=0.0)
    assert not rate.is_exceeded("a", 60, now=1.1)
    assert rate.is_exceeded("a", 60, now=1.2)
    assert not any(rate.is_exceeded("a", 0, now=1.2) for _ in range(100))
