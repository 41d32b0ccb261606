"""Of two real processes on one backend, only one leads at a time, even if one is killed or paused."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.host.clock import boottime
from services.leadership.election.lease_rules import TAKE_AFTER
from services.store.backend import Backend
from tests.election.seat_process import Act
from tests.support.backends.election_processes import ElectionProcesses
from tests.support.backends.stores import SLOW_TEST_FLAVOURS
from tests.support.hosts.promises import check_speed

pytestmark = [pytest.mark.long, pytest.mark.parametrize("backend", SLOW_TEST_FLAVOURS, indirect=True)]

LENGTH, RENEW = 0.6, 0.2
LONG_LEASE = 60.0  # a lease that outlasts every test
SLACK = 2.0


@pytest.fixture
def seats(backend: Backend, tmp_path: Path) -> Iterator[ElectionProcesses]:
    seats = ElectionProcesses(backend, tmp_path, length=LENGTH, renew=RENEW)
    yield seats
    seats.kill_all()


def _next_act(seats: ElectionProcesses) -> Act:
    now = boottime()
    return seats.await_act(lambda act: act.at > now)


@pytest.mark.essential_cases("mysql")
def test_the_second_node_takes_over_when_the_lease_holder_is_killed(seats: ElectionProcesses) -> None:
    processes = {node: seats.start(node) for node in ("a", "b")}
    for _ in range(2):
        holder = _next_act(seats)
        processes[holder.node].kill()
        killed_at = boottime()
        term = seats.acts()[-1].term
        taken = seats.await_act(lambda act, term=term: act.term > term)  # type: ignore[misc]
        assert taken.node != holder.node
        assert taken.at > seats.last_deadline(term), "not before the deadline of the killed one"
        check_speed(taken.at - killed_at, TAKE_AFTER * LENGTH + RENEW + SLACK)
        processes[holder.node] = seats.start(holder.node)
    terms = [act.term for act in seats.assert_one_at_a_time()]
    assert terms == sorted(set(terms))
    assert len(terms) >= 3


@pytest.mark.alone
def test_a_paused_lease_holder_no_longer_leads_after_it_resumes(seats: ElectionProcesses) -> None:
    processes = {node: seats.start(node) for node in ("a", "b")}
    holder = _next_act(seats)
    stopped = processes[holder.node]
    stopped.send_signal(signal.SIGSTOP)
    term = max(act.term for act in seats.acts() if act.pid == stopped.pid)
    taken = seats.await_act(lambda act: act.term > term)
    assert taken.pid != stopped.pid
    assert taken.at > seats.last_deadline(term)
    stopped.send_signal(signal.SIGCONT)
    seats.await_act(lambda act: act.at > taken.at + 3 * LENGTH)
    seats.assert_one_at_a_time()
    assert stopped.poll() is None, "the resumed process is still running"


def test_a_paused_single_node_renews_its_lease_before_it_leads_again(seats: ElectionProcesses) -> None:
    alone = seats.start("a")
    seats.await_act(lambda act: True)
    alone.send_signal(signal.SIGSTOP)
    time.sleep(2 * LENGTH)
    woken_at = boottime()
    alone.send_signal(signal.SIGCONT)
    again = seats.await_act(lambda act: act.at > woken_at)
    assert again.deadline > woken_at, "only after it had renewed"
    assert all(act.at < act.deadline for act in seats.acts())


def test_a_restarted_node_that_holds_its_lock_leads_at_once(seats: ElectionProcesses) -> None:
    first = seats.start("a", "holds-lock", LONG_LEASE)
    held = seats.await_act(lambda act: True)
    first.kill()
    first.wait(10)
    restarted = seats.start("a", "holds-lock", LONG_LEASE)
    taken = seats.await_act(lambda act: act.pid == restarted.pid)
    assert taken.term == held.term + 1
    assert taken.at < seats.last_deadline(held.term), "without waiting for the old lease"
    seats.assert_one_at_a_time()


def test_a_clean_stop_lets_the_second_node_lead_at_once(seats: ElectionProcesses) -> None:
    first = seats.start("a", length=LONG_LEASE)
    held = seats.await_act(lambda act: True)
    seats.start("b", length=LONG_LEASE)
    first.terminate()
    assert first.wait(10) == 0
    taken = seats.await_act(lambda act: act.node == "b")
    assert taken.term == held.term + 1
    assert taken.at < seats.last_deadline(held.term), "without waiting for the old lease"
    seats.assert_one_at_a_time()
