"""Which reports count when Ray workers poll servers and the head polls as a fallback."""

from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey
from services.model.poll_reports import DeltaReport, FullReport
from services.monitoring.transport.fallback_polls import FallbackPolls

KEY = InstanceKey("db", 3306)
UP = [(KEY, FullReport(1, Observation(key=KEY, outcome=CheckOutcome.OK)))]
DOWN = [
    (KEY, FullReport(2, Observation(key=KEY, outcome=CheckOutcome.SILENT, error="timeout", age_seconds=0.5)))
]
UNCHANGED = [(KEY, DeltaReport(2, 2, 0.5, 0.5, 0, None))]


def test_the_head_polls_a_server_for_as_long_as_its_worker_cannot():
    polls = FallbackPolls()
    assert polls.from_worker("w1", DOWN, 10, is_trusted=True) == [] and polls.keys == {KEY}
    assert polls.from_fallback(UP, 11) == UP
    assert not polls.warnings(), "the server may just have returned"
    assert polls.from_worker("w1", UNCHANGED, 15, is_trusted=True) == []
    assert "w1 cannot poll 1 of its servers" in polls.warnings()[0]
    assert polls.from_worker("w1", UP, 20, is_trusted=True) == UP
    assert not polls.keys and not polls.warnings()


def test_a_confirmed_failure_is_dated_from_the_workers_check_and_causes_no_warning():
    polls = FallbackPolls()
    polls.from_worker("w1", DOWN, 10, is_trusted=True)
    assert polls.from_fallback(DOWN, 10.5)[0][1].observation.age_seconds == 1
    assert polls.from_fallback(DOWN, 11) == DOWN
    polls.from_worker("w1", UNCHANGED, 15, is_trusted=True)
    assert not polls.warnings()


def test_delayed_reports_of_an_untrusted_worker_are_ignored():
    polls = FallbackPolls()
    assert polls.from_worker("w1", UP, 10, is_trusted=False) == [] and polls.keys == {KEY}
    assert polls.from_head(DOWN) == DOWN and not polls.keys


def test_a_forgotten_server_is_no_longer_polled():
    polls = FallbackPolls()
    polls.from_worker("w1", DOWN, 10, is_trusted=False)
    polls.keep(())
    assert not polls.keys
