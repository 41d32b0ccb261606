"""Only recent delays within one term lengthen raft's lease."""

import pytest

from services.leadership.delays import Delays


def test_the_worst_delay_counts_until_it_is_old_and_then_the_next():
    delays = Delays(0.08)
    for seconds, now in ((0.2, 0), (0.9, 1), (0.3, 20), (0.1, 40), (60, 40)):
        delays.note(seconds, now)
    assert [delays.worst(now) for now in (30, 40, 50)] == [0.9, 0.3, 0]


def test_the_silence_between_two_leaders_is_no_delay():
    delays = Delays(0.08)
    for term, now in ((1, 5.0), (1, 5.1), (2, 6.0)):
        delays.note_heartbeat(term, now)
    assert delays.worst(6.0) == 0
    delays.note_heartbeat(2, 6.58)
    assert delays.worst(7.0) == pytest.approx(0.5)
