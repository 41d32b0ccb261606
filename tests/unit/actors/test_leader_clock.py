"""Converting a deadline from the clock of the Leader actor's host to the local clock."""

from __future__ import annotations

from actors.leadership import Lead, LeaderClock, read_local_clock
from services.host.clock import boot_id, boottime


def test_a_deadline_from_the_same_host_is_unchanged() -> None:
    clock = LeaderClock()
    lead = Lead(term=1, deadline=123.0, boot=boot_id())
    assert clock.local_deadline(lead) == 123.0
    clock.measured(boottime() - 1.0, read_local_clock())
    assert clock.local_deadline(lead) == 123.0


def test_a_deadline_from_another_host_is_never_converted_to_a_later_time() -> None:
    """A request sent at local time 50 returned remote time 1000, so remote 1003 is local 53 or later."""
    clock = LeaderClock()
    clock.measured(50.0, ("another boot", 1000.0))
    assert clock.local_deadline(Lead(term=1, deadline=1003.0, boot="another boot")) == 53.0


def test_a_deadline_from_an_unmeasured_clock_counts_as_expired() -> None:
    clock = LeaderClock()
    assert clock.local_deadline(Lead(term=1, deadline=1e9, boot="another boot")) == 0.0
    clock.measured(50.0, ("another boot", 1000.0))
    assert (
        clock.local_deadline(Lead(term=1, deadline=1e9, boot="a third")) == 0.0
    )  # the Ray head has moved or was rebooted
    assert clock.local_deadline(Lead()) == 0.0
