"""A raft cluster that a test drives step by step, for orders of events that random runs do not find.

``time_out(x)`` lets x's election timeout expire. The clocks of the other members advance too, but those
members are not ticked. Messages stay in flight until the test delivers or drops them.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry, Message
from services.leadership.consensus.state import HardState, Role, Timing
from tests.simulation.checker import Checker
from tests.simulation.disk import Disk


@dataclass(frozen=True, slots=True)
class Packet:
    sender: str
    to: str
    message: Message


class ManualCluster:
    """All members start as voters in term 1, which had no leader. The invariants are checked at each step."""

    def __init__(self, core: type[Raft], names: str = "abc") -> None:
        self.core = core
        self.timing = Timing()
        self.now = 100.0
        self.in_flight: list[Packet] = []
        self.checker = Checker()
        self.names = names
        self.disks = {name: Disk() for name in names}
        self.state_at = dict.fromkeys(names, 0)
        self.raft: dict[str, Raft] = {}
        self.proposed: dict[tuple[str, int], Entry] = {}
        for name in names:
            self.disks[name].hard = HardState(1, None, 0)
            self.restart(name)
        self.now += self.timing.election_max  # members may not vote right after a start

    def restart(self, name: str) -> None:
        """Restart a member from its disk. Messages that it has sent stay in flight."""
        self.raft[name] = self.core(
            name, self.names, self.disks[name].read(), self.now, random=Random(1), timing=self.timing
        )
        self.state_at[name] = self.raft[name].log.snapshot.index

    def pass_time(self, seconds: float) -> None:
        self.now += seconds

    def tick(self, *names: str) -> None:
        for name in names:
            self.raft[name].tick(self.now)
            self.pump(name)

    def time_out(self, name: str) -> None:
        """Let the member's election timeout expire, so that it becomes a pre-candidate."""
        self.now = max(self.now, self.raft[name]._election_at)
        self.tick(name)

    def pump(self, name: str) -> None:
        raft = self.raft[name]
        while ready := raft.ready():
            self.disks[name].write(ready.persist)
            self.in_flight += [Packet(name, envelope.to, envelope.message) for envelope in ready.messages]
            if ready.restore is not None:
                self.state_at[name] = ready.restore.index
                raft.applied(ready.restore.index)
            for entry in ready.apply:
                self.checker.apply(raft, entry, self.state_at[name])
                self.state_at[name] = entry.index
                raft.applied(entry.index)
                if self.proposed.get((name, entry.index)) == entry:
                    self.checker.acknowledge(entry)
        self.check_leaders()

    def check_leaders(self) -> None:
        """Check the current leaders and their leases against the invariants."""
        for name, raft in self.raft.items():
            if raft.role is Role.LEADER:
                self.checker.check_leader(raft)
                if held := raft.leadership(self.now):
                    applied = self.state_at[name]
                    self.checker.may_act(raft, at=self.now, until=held.deadline, applied=applied)

    def take(self, sender: str, to: str, kind: type[Message] | None = None) -> list[Packet]:
        """Remove and return the messages in flight from one member to another."""
        taken = [
            packet
            for packet in self.in_flight
            if (packet.sender, packet.to) == (sender, to)
            and (kind is None or isinstance(packet.message, kind))
        ]
        self.in_flight = [packet for packet in self.in_flight if packet not in taken]
        return taken

    def deliver_packets(self, packets: list[Packet]) -> None:
        for packet in packets:
            self.raft[packet.to].step(packet.sender, packet.message, self.now)
            self.pump(packet.to)

    def deliver(self, sender: str, to: str, kind: type[Message] | None = None) -> None:
        """Deliver the messages that are in flight from one member to another."""
        self.deliver_packets(self.take(sender, to, kind))

    def exchange(self, *names: str) -> None:
        """Deliver the messages between these members until there are no more. Time stands still."""
        for _ in range(100):
            packets = [packet for packet in self.in_flight if packet.sender in names and packet.to in names]
            if not packets:
                return
            self.in_flight = [packet for packet in self.in_flight if packet not in packets]
            self.deliver_packets(packets)
        raise AssertionError("they never stop talking")

    def drop_all_messages(self) -> None:
        """Drop all messages in flight."""
        self.in_flight = []

    def elect(self, name: str, *voters: str) -> None:
        """Elect a member, with only ``voters`` taking part in the election."""
        self.time_out(name)
        self.exchange(name, *voters)
        assert self.raft[name].role is Role.LEADER, f"{name} is {self.raft[name].role.value}"

    def send_heartbeat(self, leader: str, *followers: str) -> None:
        """Send a heartbeat and deliver the replies."""
        self.pass_time(self.timing.heartbeat)
        self.tick(leader)
        self.exchange(leader, *followers)

    def propose(self, name: str, command: bytes) -> Entry:
        entry = self.raft[name].propose(command)
        self.proposed[name, entry.index] = entry
        self.pump(name)
        return entry

    def may_act(self, name: str) -> bool:
        return self.raft[name].leadership(self.now) is not None

    def term(self, name: str) -> int:
        return self.raft[name].hard.term
