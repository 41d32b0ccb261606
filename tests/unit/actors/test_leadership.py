"""A deadline of the Leader's host on the clock of another."""

from __future__ import annotations

from actors.leadership import Lead, LeaderClock, read_local_clock
from services.host.clock import boot_id, boottime


def test_on_the_same_host_it_is_as_it_is() -> None:
    clock = LeaderClock()
    lead = Lead(term=1, deadline=123.0, boot=boot_id())
    assert clock.local_deadline(lead) == 123.0
    clock.measured(boottime() - 1.0, read_local_clock())
    assert clock.local_deadline(lead) == 123.0


def test_on_another_host_it_is_never_late() -> None:
    """Requested at 50 of its own clock, and answered with 1000: a deadline of 1003 comes at 53 or later."""
    clock = LeaderClock()
    clock.measured(50.0, ("another boot", 1000.0))
    assert clock.local_deadline(Lead(term=1, deadline=1003.0, boot="another boot")) == 53.0


def test_what_is_not_measured_has_ended() -> None:
    clock = LeaderClock()
    assert clock.local_deadline(Lead(term=1, deadline=1e9, boot="another boot")) == 0.0
    clock.measured(50.0, ("another boot", 1000.0))
    assert (
        clock.local_deadline(Lead(term=1, deadline=1e9, boot="a third")) == 0.0
    )  # the head has moved or was booted
    assert clock.local_deadline(Lead()) == 0.0
