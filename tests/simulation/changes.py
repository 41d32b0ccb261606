"""An operator changes the members while everything else fails: by configuration, with one restart after
another, or by requests to the leader. In half of the first kind an earlier release runs, so that the log
has no list of members.

Members are replaced (dead or alive), added and removed. Now and then the operator goes back to the old
list. A removed member may continue with the old list. The next change begins when the last one is
committed.
"""

from __future__ import annotations

from functools import partial

from services.leadership.consensus.core import Raft
from services.leadership.consensus.state import LEARNER
from services.leadership.raft.member_changes import why_change_unsafe
from tests.simulation.chaos import Chaos, suffer
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.world import World

__all__ = ["ChangingMembers", "story_of_changes"]

_SIZE_MAX = 5


class ChangingMembers(Chaos):
    """``wanted`` are the members that all are to have; ``done`` counts the changes that were agreed on."""

    def __init__(self, world: World, *, records: bool = False) -> None:
        super().__init__(world)
        self._records = records
        self.wanted = frozenset(world.members)
        self.done = 0
        self._before = self.wanted
        self._gone: set[str] = set()  # these are not started again
        self._founders = self.wanted
        self._newest = max(self.wanted)
        self._is_settled = True
        world.at(1.0, self._operate)
        world.at(1.0, self._agree)

    def _agree(self) -> None:
        """As ``services.leadership.raft.driver`` does: a leader checks the configuration of the others, and
        acts on the result later."""
        for name in self.world.leaders():
            leader = self.world.members[name].raft
            others = [self.world.members.get(one) for one in leader.configured]
            is_unanimous = all(
                one and one.raft and one.raft.configured == leader.configured for one in others
            )
            if is_unanimous or leader.are_members_recorded:
                later = self.world.now + self._random.uniform(0.0, 0.5)
                self.world.at(later, partial(self._step, name, leader.configured))
        self.world.at(self.world.now + 0.2, self._agree)

    def _step(self, name: str, members: frozenset[str]) -> None:
        def step(raft: Raft, now: float) -> None:
            if raft.are_members_recorded or not self._records:
                raft.change_voters(now)
            elif raft.configured == members:
                raft.record_members(members, now)

        if name in self.world.members:
            self.world.tell(name, step)

    def _operate(self) -> None:
        if self.over:
            return
        if not self._is_settled and self._is_agreed():
            self._is_settled, self.done = True, self.done + 1
        if self._is_settled and self._is_agreed():
            self._change()
        elif not self._is_settled and self._random.random() < 0.05:
            self._think_better()
        self.world.at(self.world.now + self._random.uniform(0.1, 0.6), self._operate)

    def _is_agreed(self) -> bool:
        member = self.world.members.get(self.world.acting() or "")
        if member is None or member.raft is None:
            return False
        index, agreed = member.raft.log.voter_history.newest
        if (agreed or self._founders) != self.wanted or member.configured != self.wanted:
            return False
        votes = (self.world.members[name].disk.hard.votes_after for name in self.wanted)
        return member.state_at >= index and LEARNER not in votes

    def _change(self) -> None:
        self._before, self._is_settled = self.wanted, False
        wanted = set(self.wanted)
        kind = self._random.choice(("replace", "replace", "add", "remove"))
        if len(wanted) == 1 or (len(wanted) == 2 and kind == "replace"):
            kind = "add"  # one of two is no majority, from which the others could learn
        if kind != "add":
            gone = self._random.choice(sorted(wanted))
            wanted.discard(gone)
            if self._random.random() < 0.6:  # else it runs on, and knows nothing
                self._gone.add(gone)
                self.world.crash(gone)
        if kind != "remove" and len(wanted) < _SIZE_MAX:
            self._newest = chr(ord(self._newest) + 1)
            wanted.add(self._newest)
            self.world.join(self._newest, frozenset(wanted))
            self._restart(self._newest, frozenset(wanted), self._random.uniform(0, 2))
        self._roll(frozenset(wanted))

    def _think_better(self) -> None:
        """Back to the old list: members that were given up are started again."""
        self._gone -= self._before
        self.wanted, self._before = self._before, self.wanted
        self._roll(self.wanted)

    def _roll(self, wanted: frozenset[str]) -> None:
        self.wanted, after = wanted, 0.0
        for name in self._random.sample(sorted(wanted), len(wanted)):
            after += self._random.choice((0.0, 0.3, 1.0))
            self._restart(name, wanted, after)

    def _restart(self, name: str, configured: frozenset[str], after: float) -> None:
        def restart() -> None:
            if self.over or self.wanted != configured or name not in self.world.members:
                return
            self.world.crash(name)
            self.world.members[name].configured = configured
            self.world.at(self.world.now + self._random.uniform(0.0, 0.5), lambda: self._revive(name))

        self.world.at(self.world.now + after, restart)

    def _may_wipe(self) -> bool:
        """A disk that is lost while a member is replaced is the second, and one of two is half of all."""
        return len(self.wanted) > 2 and self._is_settled and self._is_agreed()

    def _revive(self, name: str) -> None:
        if name not in self._gone:
            super()._revive(name)

    def heal(self) -> None:
        """The operator ends what was begun."""
        self._gone.clear()
        for name in sorted(self.world.members):
            if name not in self.wanted:
                self.world.leave(name)
            elif self.world.members[name].configured != self.wanted:
                self.world.crash(name)
                self.world.members[name].configured = self.wanted
        super().heal()
        self._finish_by_request()

    def _finish_by_request(self) -> None:
        """A list that is recorded during an edit supersedes it. The warnings then name the commands."""

        def request(raft: Raft, now: float) -> None:
            members = raft.log.member_history.newest[1]
            if members and any(one.configured != self.wanted for one in self.world.living()):
                if gone := sorted(members - self.wanted):
                    raft.record_members(members - {gone[0]}, now, leaving=gone[0])
                elif new := sorted(self.wanted - members):
                    raft.record_members(members | {new[0]}, now)

        if leader := self.world.acting():
            self.world.tell(leader, request)
        self.world.at(self.world.now + 0.5, self._finish_by_request)


class RequestedChanges(ChangingMembers):
    """No configuration is edited: a member that loses its disk starts with the list that it first had."""

    def __init__(self, world: World) -> None:
        super().__init__(world, records=True)

    def _operate(self) -> None:
        if self.over:
            return
        if leader := self.world.acting():
            self.world.tell(leader, self._request)
        self.world.at(self.world.now + self._random.uniform(0.05, 0.5), self._operate)

    def _request(self, raft: Raft, now: float) -> None:
        if not raft.are_members_recorded:
            return
        members, leaving = raft.configured, ""
        if len(members) < 3 or (len(members) < _SIZE_MAX and self._random.random() < 0.5):
            wanted = members | {chr(ord(self._newest) + 1)}
        else:
            wanted = members - {leaving := self._random.choice(sorted(members - {raft.node_id}))}
        learners = {one.node_id for one in self.world.living() if one.is_learner}
        if why_change_unsafe(members, raft.voters, raft.answering(now) - learners, wanted):
            return
        if raft.record_members(wanted, now, leaving=leaving) is not None:
            self.done += 1
            for new in wanted - members:
                self._newest = new
                self.world.join(new, frozenset({new, *self._random.sample(sorted(members), 1)}))
                self._revive_all_later()

    def _current(self) -> Raft | None:
        leader = self.world.members.get(self.world.acting() or "")
        return leader and leader.raft

    def _wipe(self) -> None:
        raft = self._current()
        if raft is None or raft.needs_voter_change or len(raft.configured) < 3:
            return
        members = [self.world.members[name] for name in sorted(raft.configured)]
        is_settled = raft.log.voter_history.newest[0] <= min(one.state_at for one in members)
        victim = self._random.choice(members)
        if (
            is_settled
            and len(victim.configured) > 1
            and all(one.disk.hard.votes_after != LEARNER for one in members)
        ):
            self.world.wipe(victim.name)
            self._revive_all_later()

    def heal(self) -> None:
        """Removed members keep running for a while, and are stopped once it is clear which they are."""
        Chaos.heal(self)
        self.world.run(3.0)
        if not self.world.run(10.0, until=lambda: self._current() is not None):
            raise BrokenPromiseError("nobody may act although all is healed")
        self.wanted = self._current().configured
        for name in self.world.members.keys() - self.wanted:
            self.world.leave(name)


def story_of_changes(seed: int, core: type[Raft] = Raft) -> tuple[World, int]:
    """The world, and how many changes were agreed on in it. Raises as `story`."""
    world = World(seed, size=(3, 3, 5, 1, 2)[seed % 5], core=core)
    chaos = RequestedChanges(world) if seed % 3 == 2 else ChangingMembers(world, records=seed % 3 == 1)
    suffer(chaos)

    def is_agreed() -> bool:
        return all(raft.voters == chaos.wanted for raft in world.living())

    if not world.run(5.0, until=is_agreed):
        raise BrokenPromiseError(f"not all of {sorted(chaos.wanted)} count although all is healed")
    return world, chaos.done
