"""Hand-written orders of events that random runs miss. Each takes the raft class to test.

A schedule passes with the real core, and violates an invariant with its mutant (see ``test_mutants``).
"""

from __future__ import annotations

from dataclasses import replace

from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import AppendEntries, AppendReply, RequestVote, RequestVoteReply
from services.leadership.consensus.state import Role
from tests.simulation.table import Packet, Table

__all__ = [
    "campaign_during_a_lease",
    "commit_beyond_verified_prefix",
    "delayed_append_reply",
    "figure_8",
    "log_grows_between_prevote_and_vote",
    "old_leader_returns_after_compaction",
    "restart_after_acknowledging",
    "restart_after_voting",
    "restart_inside_a_lease",
]


def restart_after_voting(core: type[Raft]) -> None:
    """C votes for A and restarts, and B requests its vote in the same term."""
    table = Table(core)
    table.time_out("a")
    table.deliver("a", "c", RequestVote)  # pre-votes
    table.time_out("b")
    table.deliver("b", "c", RequestVote)
    table.deliver("c", "b", RequestVoteReply)
    late = table.take("b", "c", RequestVote)  # B's vote request for term 2 is held back
    table.deliver("c", "a", RequestVoteReply)
    assert table.term("a") == table.term("b") == 2
    table.deliver("a", "c", RequestVote)
    answer = table.take("c", "a", RequestVoteReply)
    table.restart("c")
    table.pass_time(1)
    table.hand(late)
    table.exchange("b", "c")
    table.hand(answer)


def restart_after_acknowledging(core: type[Raft]) -> None:
    """B acknowledges an entry and restarts, A confirms it to its client and dies, and C never receives it."""
    table = Table(core)
    table.elect("a", "b", "c")
    entry = table.propose("a", b"x")
    table.exchange("a", "b")
    assert table.checker.acknowledged == [entry]
    table.restart("b")
    table.burn()
    table.pass_time(1)
    table.time_out("c")
    table.exchange("b", "c")
    assert table.raft["c"].role is not Role.LEADER, "who lacks the entry is not elected"
    table.elect("b", "c")
    assert table.raft["b"].log.term_at(entry.index) == entry.term


def figure_8(core: type[Raft]) -> None:
    """Replay figure 8 of the raft paper, (a) to (d): an entry is replaced although a majority has it."""
    table = Table(core, "abcde")
    table.elect("a", "b", "c", "d", "e")
    table.beat("a", "b", "c", "d", "e")
    old = table.propose("a", b"2")  # (a): on A and B only
    table.exchange("a", "b")
    table.burn()
    table.restart("a")
    table.pass_time(1)
    table.time_out("e")  # (b): E is elected by C and D, and writes an entry that only it has
    for _ in range(2):
        for voter in "cd":
            table.deliver("e", voter, RequestVote)
            table.deliver(voter, "e", RequestVoteReply)
    assert table.raft["e"].role is Role.LEADER
    table.propose("e", b"3")
    table.burn()
    table.restart("e")
    table.pass_time(1)
    while table.raft["a"].role is not Role.LEADER:  # (c): A again, in a term after E's
        table.time_out("a")
        for _ in range(2):
            for voter in "bcd":
                table.deliver("a", voter, RequestVote)
                table.deliver(voter, "a", RequestVoteReply)
        table.take("a", "e")
    _deliver_only_old_entries(table, old.index)
    table.burn()
    table.restart("a")
    table.pass_time(1)
    while table.raft["e"].role is not Role.LEADER:  # (d): E is elected by B, C, D, and replaces it
        table.time_out("e")
        table.exchange("e", "b", "c", "d")
    table.exchange("e", "b", "c", "d")
    assert table.raft["b"].log.term_at(old.index) != old.term, "the entry that was on three was replaced"


def _deliver_only_old_entries(table: Table, index: int) -> None:
    """Deliver A's entries of the older term to B and C, but none of A's current term."""
    for _ in range(4):
        for to in "bc":
            for packet in table.take("a", to, AppendEntries):
                append = packet.message
                assert isinstance(append, AppendEntries)
                if append.previous_index <= index:
                    entries = tuple(entry for entry in append.entries if entry.index <= index)
                    table.hand([Packet("a", to, replace(append, entries=entries))])
            table.deliver(to, "a", AppendReply)
    held = [name for name in table.names if table.raft[name].log.last_index >= index]
    assert {"a", "b", "c"} <= set(held), "a majority has the old entry"
    assert {table.raft[name].log.last_index for name in "bc"} == {index}


def old_leader_returns_after_compaction(core: type[Raft]) -> None:
    """A leader is cut off with a pending entry, while the others continue and compact their logs.

    The old leader must not commit the entry when it returns. PySyncObj 0.3.17 gets this wrong.
    """
    table = Table(core)
    table.elect("a", "b", "c")
    table.beat("a", "b", "c")
    table.burn()
    pending = table.propose("a", b"x")
    table.burn()
    table.pass_time(1)
    table.elect("b", "c")
    for number in range(50):
        table.propose("b", b"%d" % number)
        table.exchange("b", "c")
    for name in "bc":
        table.raft[name].compact(table.state_at[name], b"the state", keep=0)
        table.pump(name)
    table.burn()
    for _ in range(40):  # long enough for the lost snapshot to be sent again
        table.beat("b", "c")
    table.exchange("a", "b", "c")
    for _ in range(3):
        table.beat("b", "a", "c")
    assert table.raft["a"].log.base_index >= pending.index, "it has the snapshot"
    assert table.state_at["a"] == table.state_at["b"]


def commit_beyond_verified_prefix(core: type[Raft]) -> None:
    """The new leader's heartbeat verifies only a prefix of A's log. A must not commit the rest."""
    table = Table(core)
    table.elect("a", "b", "c")
    table.beat("a", "b", "c")
    agreed = table.raft["a"].log.last_index
    table.propose("a", b"x")
    table.propose("a", b"y")
    table.burn()
    table.pass_time(1)
    table.elect("b", "c")
    table.propose("b", b"z")
    table.exchange("b", "c")
    commit = table.raft["b"].commit_index
    assert commit > agreed
    table.raft["a"].step("b", AppendEntries(table.term("b"), 1, agreed, 2, (), commit), table.now)
    table.pump("a")
    assert table.raft["a"].commit_index == agreed


def restart_inside_a_lease(core: type[Raft]) -> None:
    """B grants A a lease and restarts. Then C, which receives nothing from A, requests B's vote."""
    table = Table(core)
    table.elect("a", "b", "c")
    for _ in range(12):  # C receives nothing for longer than any timeout
        table.beat("a", "b")
    assert table.may_act("a")
    table.burn()
    table.restart("b")
    table.tick("c")
    table.exchange("b", "c")
    assert table.may_act("a")
    assert table.raft["c"].role is not Role.LEADER
    table.pass_time(table.timing.election_max)
    table.elect("c", "b")


def _challenge_an_extended_lease(core: type[Raft], *, restart: bool) -> None:
    """Let C campaign after A's basic lease has ended, but while B's extension of it lasts."""
    table = Table(core)
    table.elect("a", "b", "c")
    table.raft["a"].set_round_trip(0.4)
    table.pump("a")  # A persists that it extends leases before it requests an extension
    table.beat("a", "b")
    table.burn()
    if restart:
        table.restart("b")
    table.pass_time(table.timing.election_max)
    table.tick("c")
    table.exchange("b", "c")
    assert table.may_act("a")
    table.pass_time(table.timing.extension_max)
    table.elect("c", "b")


def campaign_during_an_extension(core: type[Raft]) -> None:
    _challenge_an_extended_lease(core, restart=False)


def restart_inside_an_extension(core: type[Raft]) -> None:
    _challenge_an_extended_lease(core, restart=True)


def campaign_during_a_lease(core: type[Raft]) -> None:
    """C receives nothing from the leader and campaigns. B still hears the leader, so it refuses to vote."""
    table = Table(core)
    table.elect("a", "b", "c")
    for _ in range(12):
        table.beat("a", "b")
    table.burn()
    table.tick("c")
    table.exchange("b", "c")
    assert table.may_act("a")
    assert table.term("b") == table.term("a")


def delayed_append_reply(core: type[Raft]) -> None:
    """B's reply to A is delayed. The lease must count from when A sent its request."""
    table = Table(core)
    table.elect("a", "b", "c")
    table.burn()
    table.pass_time(table.timing.election_max)
    table.tick("a")
    table.deliver("a", "b", AppendEntries)
    late = table.take("b", "a", AppendReply)
    table.burn()
    table.pass_time(table.timing.election_min + 0.001)  # B may vote again
    table.hand(late)
    table.check_leaders()
    table.time_out("c")
    table.exchange("b", "c")
    assert table.may_act("c")


def log_grows_between_prevote_and_vote(core: type[Raft]) -> None:
    """B grants C a pre-vote. Before C requests the vote, B receives an entry that the old leader commits."""
    table = Table(core)
    table.elect("a", "b", "c")
    table.burn()
    table.pass_time(table.timing.election_max - 0.01)
    table.time_out("c")
    table.deliver("c", "b", RequestVote)
    table.deliver("b", "c", RequestVoteReply)
    asked = table.take("c", "b", RequestVote)
    assert table.raft["c"].role is Role.CANDIDATE
    entry = table.propose("a", b"x")
    table.exchange("a", "b")
    assert table.checker.acknowledged == [entry]
    table.burn()
    table.pass_time(table.timing.election_min + 0.01)
    table.hand(asked)
    table.deliver("b", "c", RequestVoteReply)
    assert table.raft["c"].role is not Role.LEADER
