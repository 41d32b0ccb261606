"""Tests the per-minute poll statistics."""

from __future__ import annotations

import pytest

from services.monitoring.measuring.poll_minutes import PollMinutes
from services.monitoring.measuring.samples import CheckSample
from tests.unit.api.memory_node import M


def test_polls_are_counted_by_the_minute() -> None:
    minutes = PollMinutes()
    samples = [
        CheckSample(60.0 + second, M, second / 1000, "x" if second == 59 else "") for second in range(60)
    ]
    minutes.add(samples)
    assert minutes.ended == ()
    minutes.add([CheckSample(180.0, M, 0.1, "")])
    (ended,) = minutes.ended
    assert (ended.minute, ended.polls, ended.failed) == (1, 60, 1)
    assert (ended.median_seconds, ended.p99_seconds) == pytest.approx((0.029, 0.058))
