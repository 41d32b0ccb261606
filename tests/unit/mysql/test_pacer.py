"""An overloaded process slows its routine polls down evenly, and does not blame servers for its delays."""

from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest

from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey
from services.mysql.watching import pacer as pacer_module
from services.mysql.watching.fair_timeouts import FairTimeouts
from services.mysql.watching.pacer import Pacer, Rank

RANKS = [Rank.HAS_FINDING] * 20 + [Rank.ORDINARY] * 180 + [Rank.CANNOT_ACKNOWLEDGE] * 300
INTERVAL, TICK = 5.0, 0.05


class Fleet:
    """Servers that ask for a poll one interval after their last, in a process with a limited capacity."""

    def __init__(self, monkeypatch):
        self.now, self.pacer, self.polls = 0.0, Pacer(), Counter()
        monkeypatch.setattr(pacer_module, "time", SimpleNamespace(monotonic=lambda: self.now))
        self.pacer.set_demand(len(RANKS), INTERVAL)
        self._due = {
            server: INTERVAL * (server * 7 % len(RANKS)) / len(RANKS) for server in range(len(RANKS))
        }

    def _poll(self, server):
        self.polls[server] += 1
        self._due[server] = self.now + INTERVAL

    def run(self, seconds, capacity):
        self.polls.clear()
        for _ in range(int(seconds / (10 * TICK))):
            before = self.polls.total()
            for _ in range(10):
                self.now += TICK
                for server in [server for server, due in self._due.items() if due <= self.now]:
                    del self._due[server]
                    if self.pacer.queue(partial(self._poll, server), RANKS[server]) is None:
                        self._poll(server)
                self.pacer.release(TICK)
            self.pacer.adjust(float(self.polls.total() - before > capacity * 10 * TICK), 0.5)


def test_polls_slow_down_evenly_to_the_capacity_and_recover(monkeypatch):
    fleet = Fleet(monkeypatch)
    fleet.run(50, capacity=200)
    assert fleet.pacer.slowdown == 1 and min(fleet.polls.values()) >= 9

    fleet.run(30, capacity=30)
    fleet.run(200, capacity=30)
    assert 3 < fleet.pacer.slowdown < 5
    by_rank = [[polls for server, polls in fleet.polls.items() if RANKS[server] is rank] for rank in Rank]
    first, second, third = (sum(polls) / len(polls) for polls in by_rank)
    assert first > second > third and len(fleet.polls) == len(RANKS)
    assert max(fleet.polls.values()) < 3 * min(fleet.polls.values())

    fleet.run(40, capacity=500)
    assert fleet.pacer.slowdown == pytest.approx(1, abs=0.05)


@pytest.mark.parametrize(("cpu_share", "is_slowed"), [(0.06, False), (0.4, True)])
def test_late_timers_slow_the_polls_only_if_the_process_is_busy(cpu_share, is_slowed):
    pacer = Pacer()
    pacer.set_demand(250, INTERVAL)
    for _ in range(50):
        pacer.adjust(0.5, cpu_share)
    assert (pacer.slowdown > 1) == is_slowed


def test_a_hold_delays_polls_but_drops_none(monkeypatch):
    fleet = Fleet(monkeypatch)
    fleet.pacer.hold(0.51)
    fleet.run(0.5, capacity=500)
    assert not fleet.polls
    fleet.run(4.5, capacity=500)
    assert len(fleet.polls) == len(RANKS)


def test_a_process_with_few_servers_is_never_paced():
    pacer = Pacer()
    pacer.adjust(1.0, 0.5)
    pacer.hold(60)
    assert pacer.queue(lambda: None, Rank.ORDINARY) is None


@pytest.mark.parametrize(("late_share", "attempts"), [(0.0, 1), (0.5, 2), (0.8, 3), (1.0, 4)])
def test_a_timeout_counts_only_once_the_process_has_listened_for_long_enough(late_share, attempts):
    pacer = Pacer()
    timeouts, verdicts = FairTimeouts(pacer), []
    for _ in range(attempts):
        seconds, before = 0.5 * timeouts.factor, pacer.late_seconds
        pacer.late_seconds += late_share * seconds
        seen = Observation(key=InstanceKey("h", 1), outcome=CheckOutcome.SILENT, latency_seconds=seconds)
        verdicts.append(timeouts.is_evidence(seen, before))
    assert verdicts == [False] * (attempts - 1) + [True]
