"""Which polls a failover waits for, and how long routine work makes way for it."""

from services.model.instance import CheckOutcome
from services.monitoring.poll_changes import Changes, confirming_polls
from services.monitoring.poll_pace import PollPace
from tests.unit.planning.builders import key, master, replica


def polls_after_failure_of(name, neighbours, outcome):
    outcomes = dict.fromkeys("mab", CheckOutcome.OK) | {name: outcome}
    servers = [master(last_check_outcome=outcomes["m"])]
    servers += [replica(other, last_check_outcome=outcomes[other]) for other in "ab"]
    changes = Changes(urgent=frozenset({key(name)}), poll_now=frozenset(map(key, neighbours)))
    return confirming_polls(changes, {server.key: server for server in servers})


def test_only_polls_that_can_show_a_source_to_be_dead_are_urgent():
    assert polls_after_failure_of("m", "ab", CheckOutcome.REFUSED) == {key("a"), key("b")}
    assert polls_after_failure_of("a", "m", CheckOutcome.OK) == {key("m")}, "its IO thread has stopped"
    assert polls_after_failure_of("a", "m", CheckOutcome.REFUSED) == set()


def test_endless_failures_leave_routine_work_half_of_the_time():
    pace, held = PollPace(), 0
    for tick in range(1000, 4000):
        pace.try_hold(tick / 100)
        held += pace.held_seconds(tick / 100) > 0
    assert 1400 <= held <= 1600
