"""Runs one seed against raft: start a cluster, inject faults, end them, and check that it recovers."""

from __future__ import annotations

from services.leadership.consensus.core import Raft
from services.leadership.consensus.state import Timing
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.world import FaultRates, RaftSimulation

_FAULT_SECONDS = 12.0
_HEALING_SECONDS = 10.0


class Chaos:
    """Injects random faults and proposes commands, using the simulation's random generator."""

    def __init__(self, world: RaftSimulation) -> None:
        self.world = world
        self.is_over = False
        self._random = world.random
        world.at(0.3, self._inject_fault)
        world.at(0.3, self._propose)

    @property
    def _names(self) -> list[str]:
        return list(self.world.members)

    def _inject_fault(self) -> None:
        if self.is_over:
            return
        injectors = (
            self._change_fault_rates, self._cut_random_links, self._isolate, self._split, self._heal_network,
            self._pause, self._crash, self._crash_leader, self._pause_leader, self._wipe,
            self._transfer_leadership, self._step_down,
        )  # fmt: skip
        weights = (2, 3, 2, 2, 5, 2, 2, 2, 2, 1, 1, 1)
        self._random.choices(injectors, weights)[0]()
        self.world.at(self.world.now + self._random.uniform(0.05, 0.9), self._inject_fault)

    def _propose(self) -> None:
        """Propose a command to every member that considers itself the leader, including a deposed one."""
        if self.is_over:
            return
        for name in self.world.leaders():
            self.world.propose(name)
        self.world.at(self.world.now + self._random.uniform(0.01, 0.12), self._propose)

    def vary_round_trips(self) -> None:
        """Keep changing the round-trip times that members measure, so that leases grow and shrink."""
        if not self.is_over:
            seconds = self._random.choice((0.0, 0.0, 0.05, 0.2, 0.5))
            self.world.call(self._random_member(), lambda raft, _: raft.set_round_trip(seconds))
            self.world.at(self.world.now + self._random.uniform(0.05, 0.5), self.vary_round_trips)

    def _random_member(self) -> str:
        return self._random.choice(self._names)

    def _random_leader(self) -> str:
        return self._random.choice(self.world.leaders() or self._names)

    def _change_fault_rates(self) -> None:
        choose = self._random.choice
        self.world.faults = FaultRates(
            loss=choose((0.0, 0.0, 0.05, 0.3)),
            double=choose((0.0, 0.1, 0.3)),
            late=choose((0.0, 0.02, 0.2)),
            crash=choose((0.0, 0.0, 0.002, 0.01)),
            disk_seconds=choose((0.0005, 0.002, 0.03, 0.15)),
        )
        self._start_all_later()

    def _cut_random_links(self) -> None:
        for _ in range(self._random.randint(1, 4)):
            self.world.cut.add((self._random_member(), self._random_member()))

    def _isolate(self) -> None:
        self.world.isolate(self._random.choice([self._random_member(), self._random_leader()]))

    def _split(self) -> None:
        self.world.split(self._random.sample(self._names, len(self._names) // 2))

    def _heal_network(self) -> None:
        self.world.cut.clear()

    def _pause(self) -> None:
        self.world.pause(self._random_member(), self._random.uniform(0.01, 2.5))

    def _pause_leader(self) -> None:
        self.world.pause(self._random_leader(), self._random.uniform(0.1, 1.5))

    def _crash(self) -> None:
        self.world.crash(self._random_member())
        self._start_all_later()

    def _crash_leader(self) -> None:
        self.world.crash(self._random_leader())
        self._start_all_later()

    def _wipe(self) -> None:
        """Wipe a disk, but only while all members are voters: raft cannot survive the loss of a majority."""
        if len(self._names) > 1 and self.world.all_are_voters() and self._may_wipe():
            self.world.wipe(self._random_member())
            self._start_all_later()

    def _may_wipe(self) -> bool:
        return True

    def _transfer_leadership(self) -> None:
        successor = self._random_member()
        self.world.call(self._random_leader(), lambda raft, now: raft.transfer(successor, now))

    def _step_down(self) -> None:
        self.world.call(self._random_leader(), lambda raft, now: raft.step_down(now))

    def _start_all_later(self) -> None:
        for name in self._names:
            when = self.world.now + self._random.choice((0.0, 0.02, 0.3, 1.5))
            self.world.at(when, lambda name=name: self._start_if_down(name))

    def _start_if_down(self, name: str) -> None:
        member = self.world.members.get(name)
        if member is not None and member.raft is None:
            self.world.start(name)

    def heal(self) -> None:
        self.is_over = True
        self.world.faults = FaultRates()
        self.world.cut.clear()
        for member in self.world.members.values():
            member.paused_until = 0.0
            self._start_if_down(member.name)


def simulate_faults(seed: int, core: type[Raft] = Raft, timing: Timing | None = None) -> RaftSimulation:
    """Run one seed. A violated invariant raises `BrokenPromiseError` or the raft core's own error."""
    chaos = Chaos(RaftSimulation(seed, size=(3, 3, 5, 1)[seed % 4], core=core, timing=timing))
    if seed % 3 == 2:
        chaos.vary_round_trips()
    return run_chaos(chaos)


def run_chaos(chaos: Chaos) -> RaftSimulation:
    """Inject faults for a while, end them, and check that the cluster recovers with consistent logs."""
    world = chaos.world
    for _ in range(12):
        world.run(_FAULT_SECONDS / 12)
        world.checker.check_logs_match(world.running_cores())
    chaos.heal()
    _check_recovered(world)
    world.checker.check_logs_match(world.running_cores())
    world.checker.check_all_applied(world.running_cores())
    return world


def _check_recovered(world: RaftSimulation) -> None:
    """Check that a new command is committed and applied everywhere, and that all members are voters."""
    deadline = world.now + _HEALING_SECONDS
    if not world.run(_HEALING_SECONDS, until=lambda: world.lease_holder() is not None):
        raise BrokenPromiseError("nobody may act although all is healed")
    last = world.propose(world.lease_holder() or "")

    def has_recovered() -> bool:
        nonlocal last
        lease_holder = world.lease_holder()
        if lease_holder is not None and (
            last is None or world.checker.leaders.get(last.term) != lease_holder
        ):
            last = world.propose(lease_holder)
        return (
            last is not None
            and world.all_are_voters()
            and all(raft.applied_index >= last.index for raft in world.running_cores())
        )

    if not world.run(deadline - world.now, until=has_recovered):
        raise BrokenPromiseError(
            "not well although all is healed: "
            + ", ".join(
                f"{raft.node_id} {raft.role.value} term {raft.hard.term} applied {raft.applied_index} "
                f"of {raft.log.last_index} votes after {raft.hard.votes_after}"
                for raft in world.running_cores()
            )
        )
