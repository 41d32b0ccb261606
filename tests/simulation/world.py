"""A raft cluster under a virtual clock. One seed determines all crashes and network, disk and clock faults.

Members are driven as the real driver drives them: their output is written to disk, while further messages
arrive, and is then sent and applied. A crash happens either before or after a disk transaction.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random

from services.leadership.consensus.core import Raft
from services.leadership.consensus.learners import may_handle
from services.leadership.consensus.messages import Entry, Message
from services.leadership.consensus.state import LEARNER, NotLeadingError, Ready, Role, Timing
from services.leadership.raft.admission import AnnouncedStatus, why_not_admitted
from tests.simulation.checker import BrokenPromiseError, Checker
from tests.simulation.disk import Disk

_COMPACT_AFTER = 20
_KEEP = 5


@dataclass(slots=True)
class FaultRates:
    """The current fault probabilities and disk latency, which apply to all members."""

    loss: float = 0.0
    double: float = 0.0
    late: float = 0.0  # a message is delayed by up to _LATE_SECONDS
    crash: float = 0.0  # at each disk transaction
    disk_seconds: float = 0.002


_LATE_SECONDS = 1.5


@dataclass(slots=True)
class Member:
    """A simulated member. Its disk survives a crash, and ``raft`` is None while it is down.

    ``configured`` is the member list with which it starts.
    """

    name: str
    configured: frozenset[str]
    rate: float  # the speed of its clock
    offset: float
    disk: Disk = field(default_factory=Disk)
    raft: Raft | None = None
    incarnation: int = 0
    paused_until: float = 0.0
    writing: bool = False
    timer_at: float = 0.0
    state_at: int = 0  # the index of the last applied entry
    proposed: dict[int, Entry] = field(default_factory=dict)
    newest_term: int = 0

    def clock(self, now: float) -> float:
        return self.offset + self.rate * now


def _announced_status(raft: Raft) -> AnnouncedStatus:
    return AnnouncedStatus(members=raft.configured, stamp=raft.members_stamp)


class RaftSimulation:
    """The members, their network and the event queue. Commands are numbered, so that each is unique."""

    def __init__(
        self,
        seed: int,
        size: int = 3,
        *,
        core: type[Raft] = Raft,
        timing: Timing | None = None,
        clock_drift: float = 0.02,
    ) -> None:
        self.random = Random(seed)
        self.timing = timing or Timing(snapshot_retry=0.5)
        self.core = core
        self.now = 0.0
        self.faults = FaultRates()
        self.cut: set[tuple[str, str]] = set()
        self.checker = Checker()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._commands = itertools.count(1)
        names = [chr(ord("a") + number) for number in range(size)]
        self._clock_drift = clock_drift
        self.members: dict[str, Member] = {}
        for name in names:
            self.join(name, frozenset(names))
        for name in names:
            self.start(name)

    # Time

    def at(self, when: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (when, next(self._order), action))

    def run(self, seconds: float, until: Callable[[], bool] = lambda: False) -> bool:
        """Advance the clock, stopping early once ``until`` holds. Return whether it holds."""
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.now, _, action = heapq.heappop(self._events)
            action()
            if until():
                return True
        self.now = end
        return until()

    # Members

    def join(self, name: str, configured: frozenset[str]) -> None:
        """Add a member with an empty disk, without starting it."""
        self.members[name] = Member(
            name,
            configured,
            rate=self.random.uniform(1 - self._clock_drift, 1 + self._clock_drift),
            offset=self.random.uniform(0, 1000),
        )

    def leave(self, name: str) -> None:
        """Remove the member and its disk."""
        self.crash(name)
        del self.members[name]

    def start(self, name: str) -> None:
        member = self.members[name]
        assert member.raft is None
        member.disk.founders = member.disk.read().founders or member.configured
        member.incarnation += 1
        member.writing, member.proposed = False, {}
        raft = self.core(
            name,
            member.configured,
            member.disk.read(),
            member.clock(self.now),
            random=Random(self.random.getrandbits(32)),
            timing=self.timing,
        )
        member.raft = raft
        member.state_at = raft.log.snapshot.index
        member.timer_at = self.now
        self._schedule_for(member, self.now, lambda: self._tick(member))

    def crash(self, name: str) -> None:
        member = self.members[name]
        member.raft = None
        member.incarnation += 1

    def wipe(self, name: str) -> None:
        """Crash the member and replace its disk with an empty one."""
        self.crash(name)
        member = self.members[name]
        member.disk, member.newest_term = Disk(), 0

    def pause(self, name: str, seconds: float) -> None:
        self.members[name].paused_until = self.now + seconds

    def running_cores(self) -> list[Raft]:
        return [member.raft for member in self.members.values() if member.raft is not None]

    def leaders(self) -> list[str]:
        return [raft.node_id for raft in self.running_cores() if raft.role is Role.LEADER]

    def lease_holder(self) -> str | None:
        """Return the member that holds the leader's lease now."""
        for member in self.members.values():
            if member.raft is not None and member.raft.leadership(member.clock(self.now)) is not None:
                return member.name
        return None

    def propose(self, name: str) -> Entry | None:
        member = self.members[name]
        if member.raft is None or self.now < member.paused_until:
            return None
        try:
            entry = member.raft.propose(str(next(self._commands)).encode())
        except NotLeadingError:
            return None
        member.proposed[entry.index] = entry
        self._pump(member)
        return entry

    def call(self, name: str, action: Callable[[Raft, float], None]) -> None:
        """Call a function with the member's core, unless it is down or paused. NotLeadingError is ignored."""
        member = self.members[name]
        if member.raft is not None and self.now >= member.paused_until:
            try:
                action(member.raft, member.clock(self.now))
            except NotLeadingError:
                return
            self._pump(member)

    def isolate(self, name: str) -> None:
        for other in self.members:
            self.cut |= {(name, other), (other, name)}

    def split(self, side: Iterable[str]) -> None:
        side = set(side)
        for sender in side:
            for other in self.members.keys() - side:
                self.cut |= {(sender, other), (other, sender)}

    # Events

    def _schedule_for(self, member: Member, when: float, action: Callable[[], None]) -> None:
        """Schedule an action that is dropped if the member crashes first, and deferred while it is paused."""
        incarnation = member.incarnation

        def run_if_alive() -> None:
            if member.incarnation != incarnation:
                return
            if self.now < member.paused_until:
                self.at(member.paused_until + self.random.uniform(0, 0.001), run_if_alive)
            else:
                action()

        self.at(when, run_if_alive)

    def _tick(self, member: Member) -> None:
        if member.raft is None or self.now < member.timer_at:
            return
        member.timer_at = float("inf")
        member.raft.tick(member.clock(self.now))
        self._pump(member)

    def _receive(self, sender: str, member: Member, message: Message) -> None:
        assert member.raft is not None
        member.raft.step(sender, message, member.clock(self.now))
        self._pump(member)

    def _pump(self, member: Member) -> None:
        raft = member.raft
        assert raft is not None
        self._check_member(member, raft)
        if not member.writing:
            ready = raft.ready()
            if ready:
                self._persist(member, ready)
        if member.raft is raft:
            self._set_timer(member, raft)

    def _set_timer(self, member: Member, raft: Raft) -> None:
        when = max(self.now, (raft.wake_at() - member.offset) / member.rate + 1e-6)
        if when < member.timer_at - 1e-9:
            member.timer_at = when
            self._schedule_for(member, when, lambda: self._tick(member))

    def _persist(self, member: Member, ready: Ready) -> None:
        if not ready.persist:
            self._finish(member, ready)
            return
        member.writing = True
        if self.random.random() < self.faults.crash:
            self.at(
                self.now + self.faults.disk_seconds / 2,
                lambda incarnation=member.incarnation: self._crash_during_write(member, incarnation),
            )
        delay = self.random.uniform(0.5, 1.5) * self.faults.disk_seconds
        self._schedule_for(member, self.now + delay, lambda: self._on_written(member, ready))

    def _crash_during_write(self, member: Member, incarnation: int) -> None:
        if (
            member.incarnation == incarnation and self.faults.crash
        ):  # otherwise the faults have ended meanwhile
            self.crash(member.name)

    def _on_written(self, member: Member, ready: Ready) -> None:
        member.disk.write(ready.persist)
        if self.random.random() < self.faults.crash:
            self.crash(member.name)
            return
        member.writing = False
        self._finish(member, ready)
        self._pump(member)

    def _finish(self, member: Member, ready: Ready) -> None:
        raft = member.raft
        assert raft is not None
        for envelope in ready.messages:
            self._send(member.name, envelope.to, envelope.message)
        if ready.restore is not None:
            member.state_at = ready.restore.index
            raft.applied(member.state_at)
        for entry in ready.apply:
            self.checker.apply(raft, entry, member.state_at)
            member.state_at = entry.index
            raft.applied(entry.index)
            if member.proposed.pop(entry.index, None) == entry:
                self.checker.acknowledge(entry)
        if member.state_at >= raft.log.snapshot.index + _COMPACT_AFTER:
            raft.compact(member.state_at, b"the state", keep=_KEEP)
        self._check_member(member, raft)

    def _send(self, sender: str, to: str, message: Message) -> None:
        if (sender, to) in self.cut or self.random.random() < self.faults.loss:
            return
        member, sender_status = self.members.get(to), _announced_status(self.members[sender].raft)
        if member is None:
            return
        for _ in range(2 if self.random.random() < self.faults.double else 1):
            late = self.random.random() < self.faults.late
            delay = self.random.uniform(0.0005, _LATE_SECONDS if late else 0.005)
            self._deliver(sender, sender_status, member, message, self.now + delay)

    def _deliver(
        self, sender: str, sender_status: AnnouncedStatus, member: Member, message: Message, when: float
    ) -> None:
        """Deliver a message at the given time, even if the member has restarted since it was sent."""

        def arrive() -> None:
            self._schedule_for(member, self.now, receive)

        def receive() -> None:
            if member.raft is None or why_not_admitted(
                member.name, own := _announced_status(member.raft), sender, sender_status
            ):
                return
            if may_handle(message, own.members, sender_status.members):
                self._receive(sender, member, message)

        self.at(when, arrive)

    def _check_member(self, member: Member, raft: Raft) -> None:
        if raft.hard.term < member.newest_term:
            raise BrokenPromiseError(
                f"{member.name} was in term {member.newest_term} and is in {raft.hard.term}"
            )
        if raft.role is Role.LEADER:
            self.checker.check_leader(raft)
            clock = member.clock(self.now)
            held = raft.leadership(clock)
            if held is not None:
                until = self.now + (held.deadline - clock) / member.rate
                self.checker.may_act(raft, at=self.now, until=until, applied=member.state_at)
        member.newest_term = max(member.newest_term, member.disk.hard.term)

    def all_are_voters(self) -> bool:
        return all(member.disk.hard.votes_after != LEARNER for member in self.members.values())
