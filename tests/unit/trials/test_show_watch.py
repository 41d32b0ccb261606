"""The rules that compare ``show`` with the clients, and the DBA's reading of a remedy."""

import pytest

from tests.trials.evidence import Write
from tests.trials.show_watch import Sample, critical_lines, false_alarms, false_assurances
from tests.trials.sites.dba import first_choice


def sample(at, status=0, state="Healthy", trying_since=0.0):
    return Sample(at, not status, state, "m", "", trying_since)


def commits(first, last):
    return [Write("m", second, second, second + 0.01) for second in range(first, last + 1)]


@pytest.mark.parametrize(
    ("shown", "hanging", "is_managed", "is_false"),
    [
        (sample(17), False, False, False),
        (sample(19), False, False, True),
        (sample(19, status=2), False, False, False),
        (sample(19, trying_since=12), False, False, False),
        (sample(19), True, False, False),
        (sample(19), True, True, True),
        (sample(26), True, False, True),
    ],
)
def test_ok_is_false_once_an_outage_should_have_been_detected(shown, hanging, is_managed, is_false):
    writes = [*commits(0, 10), *[Write("m", 99, 10.1, None)] * hanging]
    assert bool(list(false_assurances([shown], writes, is_managed=is_managed))) is is_false


@pytest.mark.parametrize(
    ("writes", "is_false"),
    [
        (commits(0, 30), True),
        (commits(0, 20), False),
        (commits(13, 30), False),
        ([*commits(0, 30), Write("", 99, 15, None)], False),
    ],
)
def test_blocked_is_false_after_two_polls_of_successful_writes(writes, is_false):
    assert (
        bool(list(false_alarms([sample(at, 2, "Writes blocked") for at in (18, 19, 20)], writes))) is is_false
    )


def test_only_critical_lines_count_against_planned_work():
    assert len(critical_lines("a (warning): b\nc (critical): d")) == 1


def test_the_dba_takes_only_the_first_choice():
    assert first_choice("start it; if it is gone for good, run `orchestray -c forget`") == "start it"
