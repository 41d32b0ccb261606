"""The rules in the docstring of ``services.leadership.consensus.core``, checked message by message."""

from __future__ import annotations

import pytest

from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from services.leadership.consensus.state import ConsensusError, NotLeadingError, Role, Timing
from tests.simulation.manual_cluster import ManualCluster


@pytest.fixture
def table() -> ManualCluster:
    return ManualCluster(Raft)


def test_the_lease_begins_with_the_first_acknowledged_entry_and_expires(table: ManualCluster) -> None:
    table.time_out("a")
    for _ in range(2):
        table.deliver("a", "b")
        table.deliver("b", "a")
    assert table.raft["a"].role is Role.LEADER
    assert not table.may_act("a"), "its first entry is not applied"
    sent_at = table.now
    table.deliver("a", "b")
    table.pass_time(0.1)
    table.deliver("b", "a")
    held = table.raft["a"].leadership(table.now)
    assert held is not None
    assert held.deadline == pytest.approx(sent_at + table.timing.lease), "counted from the request"
    table.pass_time(held.deadline - table.now)
    assert not table.may_act("a")


def test_a_prevote_changes_no_members_term(table: ManualCluster) -> None:
    table.time_out("c")
    table.exchange("c", "a")
    assert table.raft["c"].role is Role.LEADER
    table.drop_all_messages()
    before = table.term("a")
    table.time_out("b")
    table.deliver("b", "a")
    table.deliver("a", "b")
    assert table.term("b") == 1
    assert table.term("a") == before


def test_a_leader_without_replies_from_a_quorum_steps_down(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.pass_time(table.timing.election_max + 0.001)
    table.tick("a")
    assert table.raft["a"].role is Role.FOLLOWER
    with pytest.raises(NotLeadingError):
        table.raft["a"].propose(b"x")


def test_a_leader_that_has_just_stepped_down_ignores_vote_requests(table: ManualCluster) -> None:
    """The leases that it granted counted on its own acknowledgement too."""
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    table.raft["a"].step_down(table.now)
    table.raft["a"].step("b", RequestVote(9, 99, 9), table.now)
    assert table.term("a") == 2


def test_late_replies_from_an_earlier_term_are_ignored(table: ManualCluster) -> None:
    """A leads in term 2, is deposed and leads again. Old replies must not extend its lease or commit."""
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    table.propose("a", b"x")
    table.deliver("a", "b", AppendEntries)
    late = table.take("b", "a", AppendReply)
    table.drop_all_messages()
    table.pass_time(1)
    table.elect("b", "c")
    table.exchange("b", "a")
    table.drop_all_messages()
    table.pass_time(1)
    table.elect("a", "b")
    table.drop_all_messages()
    table.pass_time(table.timing.lease)
    commit = table.raft["a"].commit_index
    table.propose("a", b"y")
    assert not table.may_act("a")
    table.deliver_packets(late)
    assert not table.may_act("a")
    assert table.raft["a"].commit_index == commit


def test_a_late_reply_extends_the_lease_from_when_the_request_was_sent(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.drop_all_messages()
    table.pass_time(0.3)
    table.tick("a")
    table.deliver("a", "b", AppendEntries)
    late = table.take("b", "a", AppendReply)
    sent_at = table.now
    table.drop_all_messages()
    table.pass_time(0.3)
    table.deliver_packets(late)
    held = table.raft["a"].leadership(table.now)
    assert held is not None
    assert held.deadline == pytest.approx(sent_at + table.timing.lease)


def test_a_vote_is_given_once_in_a_term(table: ManualCluster) -> None:
    voter = table.raft["c"]
    voter.step("a", RequestVote(2, 0, 0), table.now)
    voter.step("b", RequestVote(2, 0, 0), table.now)
    voter.step("a", RequestVote(2, 0, 0), table.now)
    replies = {
        letter.to: letter.message.granted
        for letter in _messages_from(table, "c")
        if isinstance(letter.message, RequestVoteReply)
    }
    assert replies == {"a": True, "b": False}


def _messages_from(table: ManualCluster, name: str) -> list:  # type: ignore[type-arg]
    table.pump(name)
    return [letter for letter in table.in_flight if letter.sender == name]


def test_a_diverged_log_is_replaced_from_the_point_of_divergence(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    for number in range(30):
        table.propose("a", b"lost %d" % number)
    table.drop_all_messages()
    table.pass_time(1)
    table.elect("b", "c")
    table.propose("b", b"kept")
    table.exchange("b", "c")
    table.drop_all_messages()
    table.pass_time(0.1)
    table.tick("b")
    table.exchange("a", "b")
    a, b = table.raft["a"].log, table.raft["b"].log
    assert a.last_index == b.last_index
    assert a.between(1, a.last_index) == b.between(1, b.last_index)
    assert table.disks["a"].read().entries == a.between(1, a.last_index)


def test_a_follower_behind_the_compacted_log_gets_the_snapshot(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    for _ in range(20):
        table.propose("a", b"x")
        table.exchange("a", "b")
    table.raft["a"].compact(table.state_at["a"], b"the state", keep=3)
    table.pump("a")
    table.drop_all_messages()
    for _ in range(40):
        table.send_heartbeat("a", "b", "c")
    assert table.state_at["c"] == table.state_at["a"]
    assert table.disks["c"].snapshot.data == b"the state"
    table.restart("c")
    assert table.raft["c"].applied_index == table.raft["a"].log.snapshot.index


def test_a_small_lag_is_caught_up_with_entries_that_were_kept(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    for _ in range(3):
        table.propose("a", b"x")
        table.exchange("a", "b")
    table.raft["a"].compact(table.state_at["a"], b"the state", keep=10)
    table.drop_all_messages()
    table.pass_time(table.timing.heartbeat)
    table.tick("a")
    assert not [letter for letter in table.in_flight if isinstance(letter.message, InstallSnapshot)]
    table.exchange("a", "b", "c")
    assert table.raft["c"].log.last_index == table.raft["a"].log.last_index


def test_a_leadership_transfer_waits_for_the_lease_to_expire(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    held = table.raft["a"].leadership(table.now)
    assert held is not None
    table.raft["a"].transfer("c", table.now)
    assert not table.may_act("a")
    with pytest.raises(NotLeadingError):
        table.raft["a"].propose(b"x")
    while not any(isinstance(letter.message, TimeoutNow) for letter in table.in_flight):
        table.pass_time(0.02)
        table.tick("a")
        table.deliver_packets([*table.take("a", "b"), *table.take("a", "c")])
        table.deliver_packets([*table.take("b", "a"), *table.take("c", "a", AppendReply)])
    assert table.now >= held.deadline
    table.exchange("a", "b", "c")
    assert table.raft["c"].role is Role.LEADER
    table.send_heartbeat("c", "a", "b")
    assert table.may_act("c")


def test_a_transfer_to_an_unreachable_member_still_ends_the_leadership(table: ManualCluster) -> None:
    table.elect("a", "b")
    table.send_heartbeat("a", "b")
    table.raft["a"].transfer("c", table.now)
    for _ in range(20):
        assert not table.may_act("a")
        table.send_heartbeat("a", "b")
    assert table.raft["a"].role is Role.FOLLOWER
    table.pass_time(1)
    table.elect("b", "a")


def test_a_second_leader_of_a_term_stops_the_member(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    with pytest.raises(ConsensusError, match="and so does this member"):
        table.raft["a"].step("b", AppendEntries(2, 1, 0, 0, (), 0), table.now)


def test_a_committed_entry_is_never_replaced(table: ManualCluster) -> None:
    table.elect("a", "b", "c")
    table.send_heartbeat("a", "b", "c")
    with pytest.raises(ConsensusError, match="committed entry"):
        table.raft["b"].step("c", AppendEntries(9, 1, 1, 7, (), 0), table.now)


def test_an_unknown_member_can_raise_the_term_as_a_leader_but_not_with_a_reply(table: ManualCluster) -> None:
    table.raft["a"].step("z", AppendReply(9, 1, False, 0, True), table.now)
    assert table.term("a") == 1
    table.raft["a"].step("z", AppendEntries(9, 1, 0, 0, (), 0), table.now)
    assert table.term("a") == 9


def test_a_single_member_elects_itself_and_commits_alone() -> None:
    table = ManualCluster(Raft, "a")
    table.time_out("a")
    assert table.may_act("a")
    entry = table.propose("a", b"x")
    assert table.checker.acknowledged == [entry]
    table.restart("a")
    assert not table.may_act("a")
    table.time_out("a")
    assert table.state_at["a"] == entry.index + 1, "it applies again what is not in a snapshot"
    assert table.may_act("a")


def test_an_election_timeout_below_two_heartbeats_is_refused() -> None:
    with pytest.raises(ValueError, match="two heartbeats"):
        Timing(heartbeat=0.3, election_min=0.4)


def test_a_follower_learns_the_leaders_commit_index_from_entries_that_it_rejects(
    table: ManualCluster,
) -> None:
    table.elect("a", "b", "c")
    follower = table.raft["b"]
    follower.step("a", AppendEntries(table.term("a"), 99, 9000, table.term("a"), (), 9500), table.now)
    assert (follower.leader_commit, follower.commit_index < 9000) == (9500, True)
