"""Hand-written orders of events that random runs miss. Each takes the raft class to test.

A schedule passes with the real core, and violates an invariant with its mutant (see ``test_mutants``).
"""

from __future__ import annotations

from dataclasses import replace

from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import AppendEntries, AppendReply, RequestVote, RequestVoteReply
from services.leadership.consensus.state import Role
from tests.simulation.manual_cluster import ManualCluster, Packet


def restart_after_voting(core: type[Raft]) -> None:
    """C votes for A and restarts, and B requests its vote in the same term."""
    cluster = ManualCluster(core)
    cluster.time_out("a")
    cluster.deliver("a", "c", RequestVote)  # pre-votes
    cluster.time_out("b")
    cluster.deliver("b", "c", RequestVote)
    cluster.deliver("c", "b", RequestVoteReply)
    late = cluster.take("b", "c", RequestVote)  # B's vote request for term 2 is held back
    cluster.deliver("c", "a", RequestVoteReply)
    assert cluster.term("a") == cluster.term("b") == 2
    cluster.deliver("a", "c", RequestVote)
    answer = cluster.take("c", "a", RequestVoteReply)
    cluster.restart("c")
    cluster.pass_time(1)
    cluster.deliver_packets(late)
    cluster.exchange("b", "c")
    cluster.deliver_packets(answer)


def restart_after_acknowledging(core: type[Raft]) -> None:
    """B acknowledges an entry and restarts, A confirms it to its client and dies, and C never receives it."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    entry = cluster.propose("a", b"x")
    cluster.exchange("a", "b")
    assert cluster.checker.acknowledged == [entry]
    cluster.restart("b")
    cluster.drop_all_messages()
    cluster.pass_time(1)
    cluster.time_out("c")
    cluster.exchange("b", "c")
    assert cluster.raft["c"].role is not Role.LEADER, "who lacks the entry is not elected"
    cluster.elect("b", "c")
    assert cluster.raft["b"].log.term_at(entry.index) == entry.term


def figure_8(core: type[Raft]) -> None:
    """Replay figure 8 of the raft paper, (a) to (d): an entry is replaced although a majority has it."""
    cluster = ManualCluster(core, "abcde")
    cluster.elect("a", "b", "c", "d", "e")
    cluster.send_heartbeat("a", "b", "c", "d", "e")
    old = cluster.propose("a", b"2")  # (a): on A and B only
    cluster.exchange("a", "b")
    cluster.drop_all_messages()
    cluster.restart("a")
    cluster.pass_time(1)
    cluster.time_out("e")  # (b): E is elected by C and D, and writes an entry that only it has
    for _ in range(2):
        for voter in "cd":
            cluster.deliver("e", voter, RequestVote)
            cluster.deliver(voter, "e", RequestVoteReply)
    assert cluster.raft["e"].role is Role.LEADER
    cluster.propose("e", b"3")
    cluster.drop_all_messages()
    cluster.restart("e")
    cluster.pass_time(1)
    while cluster.raft["a"].role is not Role.LEADER:  # (c): A again, in a term after E's
        cluster.time_out("a")
        for _ in range(2):
            for voter in "bcd":
                cluster.deliver("a", voter, RequestVote)
                cluster.deliver(voter, "a", RequestVoteReply)
        cluster.take("a", "e")
    _deliver_only_old_entries(cluster, old.index)
    cluster.drop_all_messages()
    cluster.restart("a")
    cluster.pass_time(1)
    while cluster.raft["e"].role is not Role.LEADER:  # (d): E is elected by B, C, D, and replaces it
        cluster.time_out("e")
        cluster.exchange("e", "b", "c", "d")
    cluster.exchange("e", "b", "c", "d")
    assert cluster.raft["b"].log.term_at(old.index) != old.term, "the entry that was on three was replaced"


def _deliver_only_old_entries(cluster: ManualCluster, index: int) -> None:
    """Deliver A's entries of the older term to B and C, but none of A's current term."""
    for _ in range(4):
        for to in "bc":
            for packet in cluster.take("a", to, AppendEntries):
                append = packet.message
                assert isinstance(append, AppendEntries)
                if append.previous_index <= index:
                    entries = tuple(entry for entry in append.entries if entry.index <= index)
                    cluster.deliver_packets([Packet("a", to, replace(append, entries=entries))])
            cluster.deliver(to, "a", AppendReply)
    held = [name for name in cluster.names if cluster.raft[name].log.last_index >= index]
    assert {"a", "b", "c"} <= set(held), "a majority has the old entry"
    assert {cluster.raft[name].log.last_index for name in "bc"} == {index}


def old_leader_returns_after_compaction(core: type[Raft]) -> None:
    """A leader is cut off with a pending entry, while the others continue and compact their logs.

    The old leader must not commit the entry when it returns. PySyncObj 0.3.17 gets this wrong.
    """
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    cluster.send_heartbeat("a", "b", "c")
    cluster.drop_all_messages()
    pending = cluster.propose("a", b"x")
    cluster.drop_all_messages()
    cluster.pass_time(1)
    cluster.elect("b", "c")
    for number in range(50):
        cluster.propose("b", b"%d" % number)
        cluster.exchange("b", "c")
    for name in "bc":
        cluster.raft[name].compact(cluster.state_at[name], b"the state", keep=0)
        cluster.pump(name)
    cluster.drop_all_messages()
    for _ in range(40):  # long enough for the lost snapshot to be sent again
        cluster.send_heartbeat("b", "c")
    cluster.exchange("a", "b", "c")
    for _ in range(3):
        cluster.send_heartbeat("b", "a", "c")
    assert cluster.raft["a"].log.base_index >= pending.index, "it has the snapshot"
    assert cluster.state_at["a"] == cluster.state_at["b"]


def commit_beyond_verified_prefix(core: type[Raft]) -> None:
    """The new leader's heartbeat verifies only a prefix of A's log. A must not commit the rest."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    cluster.send_heartbeat("a", "b", "c")
    agreed = cluster.raft["a"].log.last_index
    cluster.propose("a", b"x")
    cluster.propose("a", b"y")
    cluster.drop_all_messages()
    cluster.pass_time(1)
    cluster.elect("b", "c")
    cluster.propose("b", b"z")
    cluster.exchange("b", "c")
    commit = cluster.raft["b"].commit_index
    assert commit > agreed
    cluster.raft["a"].step("b", AppendEntries(cluster.term("b"), 1, agreed, 2, (), commit), cluster.now)
    cluster.pump("a")
    assert cluster.raft["a"].commit_index == agreed


def restart_inside_a_lease(core: type[Raft]) -> None:
    """B grants A a lease and restarts. Then C, which receives nothing from A, requests B's vote."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    for _ in range(12):  # C receives nothing for longer than any timeout
        cluster.send_heartbeat("a", "b")
    assert cluster.may_act("a")
    cluster.drop_all_messages()
    cluster.restart("b")
    cluster.tick("c")
    cluster.exchange("b", "c")
    assert cluster.may_act("a")
    assert cluster.raft["c"].role is not Role.LEADER
    cluster.pass_time(cluster.timing.election_max)
    cluster.elect("c", "b")


def _challenge_an_extended_lease(core: type[Raft], *, restart: bool) -> None:
    """Let C campaign after A's basic lease has ended, but while B's extension of it lasts."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    cluster.raft["a"].set_round_trip(0.4)
    cluster.pump("a")  # A persists that it extends leases before it requests an extension
    cluster.send_heartbeat("a", "b")
    cluster.drop_all_messages()
    if restart:
        cluster.restart("b")
    cluster.pass_time(cluster.timing.election_max)
    cluster.tick("c")
    cluster.exchange("b", "c")
    assert cluster.may_act("a")
    cluster.pass_time(cluster.timing.extension_max)
    cluster.elect("c", "b")


def campaign_during_an_extension(core: type[Raft]) -> None:
    _challenge_an_extended_lease(core, restart=False)


def restart_inside_an_extension(core: type[Raft]) -> None:
    _challenge_an_extended_lease(core, restart=True)


def campaign_during_a_lease(core: type[Raft]) -> None:
    """C receives nothing from the leader and campaigns. B still hears the leader, so it refuses to vote."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    for _ in range(12):
        cluster.send_heartbeat("a", "b")
    cluster.drop_all_messages()
    cluster.tick("c")
    cluster.exchange("b", "c")
    assert cluster.may_act("a")
    assert cluster.term("b") == cluster.term("a")


def delayed_append_reply(core: type[Raft]) -> None:
    """B's reply to A is delayed. The lease must count from when A sent its request."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    cluster.drop_all_messages()
    cluster.pass_time(cluster.timing.election_max)
    cluster.tick("a")
    cluster.deliver("a", "b", AppendEntries)
    late = cluster.take("b", "a", AppendReply)
    cluster.drop_all_messages()
    cluster.pass_time(cluster.timing.election_min + 0.001)  # B may vote again
    cluster.deliver_packets(late)
    cluster.check_leaders()
    cluster.time_out("c")
    cluster.exchange("b", "c")
    assert cluster.may_act("c")


def log_grows_between_prevote_and_vote(core: type[Raft]) -> None:
    """B grants C a pre-vote. Before C requests the vote, B receives an entry that the old leader commits."""
    cluster = ManualCluster(core)
    cluster.elect("a", "b", "c")
    cluster.drop_all_messages()
    cluster.pass_time(cluster.timing.election_max - 0.01)
    cluster.time_out("c")
    cluster.deliver("c", "b", RequestVote)
    cluster.deliver("b", "c", RequestVoteReply)
    asked = cluster.take("c", "b", RequestVote)
    assert cluster.raft["c"].role is Role.CANDIDATE
    entry = cluster.propose("a", b"x")
    cluster.exchange("a", "b")
    assert cluster.checker.acknowledged == [entry]
    cluster.drop_all_messages()
    cluster.pass_time(cluster.timing.election_min + 0.01)
    cluster.deliver_packets(asked)
    cluster.deliver("b", "c", RequestVoteReply)
    assert cluster.raft["c"].role is not Role.LEADER
