"""``services.leadership.consensus.learners``: founding a cluster, and rejoining after a disk loss."""

from __future__ import annotations

import pytest

from services.leadership.consensus.core import Raft
from services.leadership.consensus.learners import configuration_error
from services.leadership.consensus.messages import Inquiry, InquiryReply, RequestVote, RequestVoteReply
from services.leadership.consensus.state import LEARNER, HardState, Role
from tests.simulation.disk import Disk
from tests.simulation.manual_cluster import ManualCluster
from tests.simulation.world import RaftSimulation


def empty_table(names: str = "abc") -> ManualCluster:
    table = ManualCluster(Raft, names)
    for name in names:
        table.disks[name] = Disk()
        table.restart(name)
    table.pass_time(1)
    return table


def lose_disk(table: ManualCluster, name: str) -> None:
    table.disks[name] = Disk()
    table.restart(name)


def test_a_cluster_is_founded_by_all_its_members_together() -> None:
    world = RaftSimulation(seed=1)
    world.crash("c")
    assert not world.run(5, until=lambda: bool(world.leaders()))
    world.start("c")
    assert world.run(3, until=lambda: world.lease_holder() is not None)
    assert world.all_are_voters()


def test_no_election_starts_before_all_founding_members_can_vote() -> None:
    table = empty_table()
    table.tick("a")
    table.exchange("a", "b", "c")
    assert table.disks["a"].hard == HardState(0, None, 0)
    table.pass_time(1)
    table.tick("a")
    assert not [letter for letter in table.in_flight if isinstance(letter.message, RequestVote)], (
        "b and c have no vote yet"
    )
    for name in "bc":
        table.tick(name)
        table.exchange(*"abc")
    table.pass_time(1)
    table.tick("a")  # a learns that b and c can vote
    table.exchange(*"abc")
    table.elect("a", "b", "c")


def test_an_empty_member_that_finds_a_running_cluster_becomes_a_learner() -> None:
    table = ManualCluster(Raft)
    table.elect("a", "b", "c")
    lose_disk(table, "c")
    table.tick("c")
    table.deliver("c", "a", Inquiry)
    table.deliver("c", "b", Inquiry)
    table.exchange("b", "c")
    assert table.disks["c"].hard.votes_after == LEARNER


def test_a_learner_neither_votes_nor_counts_towards_a_commit() -> None:
    table = ManualCluster(Raft)
    table.elect("a", "b", "c")
    lose_disk(table, "c")
    table.drop_all_messages()
    entry = table.propose("a", b"x")
    table.exchange("a", "c")
    assert table.raft["c"].log.last_index == entry.index
    assert table.raft["a"].commit_index < entry.index, "the learner's answer does not count"
    table.pass_time(1)
    table.raft["c"].step("b", RequestVote(9, 99, 9), table.now)
    table.pump("c")
    (reply,) = [
        letter.message for letter in table.take("c", "b") if isinstance(letter.message, RequestVoteReply)
    ]
    assert not reply.granted


def test_a_learner_that_has_caught_up_votes_again_from_the_next_term() -> None:
    table = ManualCluster(Raft)
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    lose_disk(table, "c")
    table.send_heartbeat("a", "b", "c")
    table.tick("c")
    table.exchange(*"abc")
    table.send_heartbeat("a", "b", "c")
    assert table.disks["c"].hard.votes_after == table.term("a") == 2
    entry = table.propose("a", b"x")
    table.exchange("a", "c")
    assert table.raft["a"].commit_index == entry.index, "it counts"
    table.drop_all_messages()
    table.pass_time(1)
    table.elect("c", "b")


def test_a_learner_waits_for_a_reply_from_every_member() -> None:
    """Before it lost its disk, the learner may have promised something to the unreachable member."""
    table = ManualCluster(Raft, "abcde")
    table.elect("a", *"bcde")
    lose_disk(table, "e")
    for _ in range(5):
        table.send_heartbeat("a", "b", "c", "e")
        table.tick("e")
        table.exchange(*"abce")
    assert table.raft["e"].log.last_index == table.raft["a"].log.last_index
    assert table.raft["e"].inquiries.unanswered == {"d"}
    assert table.raft["e"].is_learner
    table.tick("e")
    table.exchange(*"abcde")
    table.send_heartbeat("a", *"bcde")
    assert not table.raft["e"].is_learner


def test_a_reply_to_an_inquiry_from_before_a_restart_is_ignored() -> None:
    table = empty_table()
    member = table.raft["c"]
    for peer in "ab":
        member.step(peer, InquiryReply(member.inquiries.nonce + 1, 0, 0, False, 0), table.now)
    assert member.is_learner


def test_a_learner_needs_the_leaders_whole_log_as_of_the_leaders_reply() -> None:
    """A committed entries with C's acknowledgement, and only A's current log is sure to contain them."""
    table = ManualCluster(Raft)
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    lose_disk(table, "c")
    table.drop_all_messages()
    for _ in range(3):
        table.propose("a", b"x")
    table.drop_all_messages()
    table.tick("c")
    for peer in "ab":
        table.deliver("c", peer, Inquiry)
        table.deliver(peer, "c", InquiryReply)
    member, leader = table.raft["c"], table.raft["a"]
    assert member.inquiries.votes_after(member.hard, "a", leader.log.last_index - 1) == LEARNER
    assert member.inquiries.votes_after(member.hard, "b", leader.log.last_index) == LEARNER
    assert member.inquiries.votes_after(member.hard, "a", leader.log.last_index) == 2


def test_a_learner_is_still_a_learner_after_a_restart() -> None:
    table = ManualCluster(Raft)
    table.elect("a", "b", "c")
    lose_disk(table, "c")
    table.send_heartbeat("a", "b", "c")
    table.restart("c")
    assert table.raft["c"].log.last_index > 0
    assert table.raft["c"].is_learner
    table.pass_time(1)
    table.tick("c")
    assert table.raft["c"].role is Role.FOLLOWER


@pytest.mark.parametrize(
    ("before", "now", "error"),
    [
        ("abc", "abc", ""),
        ("abc", "abcde", ""),
        ("abcde", "abc", ""),
        ("abc", "abd", ""),
        ("a", "abc", ""),
        ("ab", "a", ""),
        ("ab", "ac", "never elect"),
        ("abc", "a", "never elect"),
        ("abc", "ade", "never elect"),
    ],
)
def test_a_member_list_that_could_never_elect_a_leader_is_an_error(before: str, now: str, error: str) -> None:
    message = configuration_error(frozenset(before), frozenset(now))
    assert error in message
    assert bool(error) == bool(message)
