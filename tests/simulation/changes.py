"""Simulates membership changes under random faults.

An operator either edits the configuration and does a rolling restart, or sends requests to the leader.

Members are replaced (while up or down), added and removed. Sometimes the operator reverts to the old list. A
removed member may keep running with the old list. A change begins once the previous one is committed.
"""

from __future__ import annotations

from functools import partial

from services.leadership.consensus.core import Raft
from services.leadership.consensus.state import LEARNER
from services.leadership.raft.member_changes import why_change_unsafe
from tests.simulation.chaos import Chaos, run_chaos
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.world import RaftSimulation

_SIZE_MAX = 5


class ChangingMembers(Chaos):
    """Changes the members by rolling restarts.

    ``wanted`` is the target member list, and ``done`` counts the committed changes.
    """

    def __init__(self, world: RaftSimulation) -> None:
        super().__init__(world)
        self.wanted = frozenset(world.members)
        self.done = 0
        self._before = self.wanted
        self._gone: set[str] = set()  # these are not started again
        self._founders = self.wanted
        self._newest = max(self.wanted)
        self._is_settled = True
        world.at(1.0, self._operate)
        world.at(1.0, self._reconcile_voters)

    def _reconcile_voters(self) -> None:
        """Imitate ``services.leadership.raft.driver``: a leader checks the configuration of the other
        members, and acts on the result after a delay.
        """
        for name in self.world.leaders():
            leader = self.world.members[name].raft
            others = [self.world.members.get(peer) for peer in leader.configured]
            is_unanimous = all(
                member and member.raft and member.raft.configured == leader.configured for member in others
            )
            if is_unanimous or leader.are_members_recorded:
                later = self.world.now + self._random.uniform(0.0, 0.5)
                self.world.at(later, partial(self._step, name, leader.configured))
        self.world.at(self.world.now + 0.2, self._reconcile_voters)

    def _step(self, name: str, members: frozenset[str]) -> None:
        def step(raft: Raft, now: float) -> None:
            if raft.are_members_recorded:
                raft.change_voters(now)
            elif raft.configured == members:
                raft.record_members(members, now)

        if name in self.world.members:
            self.world.call(name, step)

    def _operate(self) -> None:
        if self.is_over:
            return
        if not self._is_settled and self._is_agreed():
            self._is_settled, self.done = True, self.done + 1
        if self._is_settled and self._is_agreed():
            self._change()
        elif not self._is_settled and self._random.random() < 0.05:
            self._revert_change()
        self.world.at(self.world.now + self._random.uniform(0.1, 0.6), self._operate)

    def _is_agreed(self) -> bool:
        member = self.world.members.get(self.world.lease_holder() or "")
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
            kind = "add"  # with two members, the survivor alone is no majority
        if kind != "add":
            gone = self._random.choice(sorted(wanted))
            wanted.discard(gone)
            if self._random.random() < 0.6:  # otherwise it keeps running, unaware of its removal
                self._gone.add(gone)
                self.world.crash(gone)
        if kind != "remove" and len(wanted) < _SIZE_MAX:
            self._newest = chr(ord(self._newest) + 1)
            wanted.add(self._newest)
            self.world.join(self._newest, frozenset(wanted))
            self._restart(self._newest, frozenset(wanted), self._random.uniform(0, 2))
        self._rolling_restart(frozenset(wanted))

    def _revert_change(self) -> None:
        """Revert to the old member list, and restart the members that were removed."""
        self._gone -= self._before
        self.wanted, self._before = self._before, self.wanted
        self._rolling_restart(self.wanted)

    def _rolling_restart(self, wanted: frozenset[str]) -> None:
        self.wanted, after = wanted, 0.0
        for name in self._random.sample(sorted(wanted), len(wanted)):
            after += self._random.choice((0.0, 0.3, 1.0))
            self._restart(name, wanted, after)

    def _restart(self, name: str, configured: frozenset[str], after: float) -> None:
        def restart() -> None:
            if self.is_over or self.wanted != configured or name not in self.world.members:
                return
            self.world.crash(name)
            self.world.members[name].configured = configured
            self.world.at(self.world.now + self._random.uniform(0.0, 0.5), lambda: self._start_if_down(name))

        self.world.at(self.world.now + after, restart)

    def _may_wipe(self) -> bool:
        """Allow no disk loss during a change or with two members, where it could destroy the majority."""
        return len(self.wanted) > 2 and self._is_settled and self._is_agreed()

    def _start_if_down(self, name: str) -> None:
        if name not in self._gone:
            super()._start_if_down(name)

    def heal(self) -> None:
        """End all faults and complete the pending membership change."""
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
        """Complete the change by the commands that the warnings name.

        This is needed if a member list was recorded during the edit, because that list overrides the
        configuration.
        """

        def request(raft: Raft, now: float) -> None:
            members = raft.log.member_history.newest[1]
            if members and any(core.configured != self.wanted for core in self.world.running_cores()):
                if gone := sorted(members - self.wanted):
                    raft.record_members(members - {gone[0]}, now, leaving=gone[0])
                elif new := sorted(self.wanted - members):
                    raft.record_members(members | {new[0]}, now)

        if leader := self.world.lease_holder():
            self.world.call(leader, request)
        self.world.at(self.world.now + 0.5, self._finish_by_request)


class RequestedChanges(ChangingMembers):
    """Changes the members by requests to the leader.

    No configuration is edited, so a member that loses its disk restarts with its original member list.
    """

    def _operate(self) -> None:
        if self.is_over:
            return
        if leader := self.world.lease_holder():
            self.world.call(leader, self._request)
        self.world.at(self.world.now + self._random.uniform(0.05, 0.5), self._operate)

    def _request(self, raft: Raft, now: float) -> None:
        if not raft.are_members_recorded:
            return
        members, leaving = raft.configured, ""
        if len(members) < 3 or (len(members) < _SIZE_MAX and self._random.random() < 0.5):
            wanted = members | {chr(ord(self._newest) + 1)}
        else:
            wanted = members - {leaving := self._random.choice(sorted(members - {raft.node_id}))}
        learners = {core.node_id for core in self.world.running_cores() if core.is_learner}
        if why_change_unsafe(members, raft.voters, raft.answering(now) - learners, wanted):
            return
        if raft.record_members(wanted, now, leaving=leaving) is not None:
            self.done += 1
            for new in wanted - members:
                self._newest = new
                self.world.join(new, frozenset({new, *self._random.sample(sorted(members), 1)}))
                self._start_all_later()

    def _leader_core(self) -> Raft | None:
        leader = self.world.members.get(self.world.lease_holder() or "")
        return leader and leader.raft

    def _wipe(self) -> None:
        raft = self._leader_core()
        if raft is None or raft.needs_voter_change or len(raft.configured) < 3:
            return
        members = [self.world.members[name] for name in sorted(raft.configured)]
        is_settled = raft.log.voter_history.newest[0] <= min(member.state_at for member in members)
        victim = self._random.choice(members)
        if (
            is_settled
            and len(victim.configured) > 1
            and all(member.disk.hard.votes_after != LEARNER for member in members)
        ):
            self.world.wipe(victim.name)
            self._start_all_later()

    def heal(self) -> None:
        """End all faults, and stop the removed members once the final member list is known."""
        Chaos.heal(self)
        self.world.run(3.0)
        if not self.world.run(10.0, until=lambda: self._leader_core() is not None):
            raise BrokenPromiseError("nobody may act although all is healed")
        self.wanted = self._leader_core().configured
        for name in self.world.members.keys() - self.wanted:
            self.world.leave(name)


def simulate_member_changes(seed: int, core: type[Raft] = Raft) -> tuple[RaftSimulation, int]:
    """Run one seed, and return the simulation and the number of committed changes.

    Raises the same errors as `simulate_faults`.
    """
    world = RaftSimulation(seed, size=(3, 3, 5, 1, 2)[seed % 5], core=core)
    chaos = RequestedChanges(world) if seed % 3 == 2 else ChangingMembers(world)
    run_chaos(chaos)

    def is_agreed() -> bool:
        return all(raft.voters == chaos.wanted for raft in world.running_cores())

    if not world.run(5.0, until=is_agreed):
        raise BrokenPromiseError(f"not all of {sorted(chaos.wanted)} count although all is healed")
    return world, chaos.done
