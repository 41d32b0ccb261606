"""The events that a node reports as the election progresses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from actors.leader import election_loop
from actors.leader.election_loop import ElectionEvents
from actors.leadership import Lead
from services.leadership.raft.status import CANDIDATE, FOLLOWER, LEADER, MemberStatus

FOLLOWER_STATUS = MemberStatus(bind="a:1", advertise="a:1", state=FOLLOWER, leader="b:1")


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now = [100.0]
    monkeypatch.setattr(election_loop, "boottime", lambda: now[0])
    return now


def test_a_follower_reports_the_leader_once_per_term(clock: list[float]) -> None:
    events = ElectionEvents("node")
    assert events.of(Lead(holder="b:1", holder_term=3, raft=FOLLOWER_STATUS)) == (
        ("leader", "b:1 is the leader (term 3)"),
    )
    assert events.of(Lead(holder="b:1", holder_term=3, raft=FOLLOWER_STATUS)) == ()
    assert events.of(Lead(holder="b:1", holder_term=4, raft=FOLLOWER_STATUS)) == (
        ("leader", "b:1 is the leader (term 4)"),
    )


def test_a_partitioned_member_reports_the_loss_and_return_of_a_leader(clock: list[float]) -> None:
    events, leading = ElectionEvents("node"), replace(FOLLOWER_STATUS, state=LEADER, leader="a:1")
    assert events.of(Lead(term=3, raft=leading)) == (("leader", "leads with term 3"),)
    alone = replace(
        FOLLOWER_STATUS,
        state=CANDIDATE,
        leader="",
        notes=("raft has no leader: nobody acts", "b:1 is not reached: x"),
    )
    assert events.of(Lead(raft=alone)) == (
        ("leader", "is no longer the leader: no other node has taken over yet"),
    )
    assert events.of(Lead(raft=alone)) == ()
    clock[0] += 2.0
    assert events.of(Lead(raft=replace(alone, notes=(*alone.notes[:1], "b:1 is not reached: y")))) == (
        ("raft", "raft has no leader: nobody acts"),
        ("raft", "b:1 is not reached: y"),
    )
    assert events.of(Lead(raft=alone)) == ()
    assert events.of(Lead(holder="b:1", holder_term=4, raft=FOLLOWER_STATUS)) == (
        ("leader", "b:1 is the leader (term 4)"),
        ("raft", "resolved: b:1 is not reached"),
        ("raft", "resolved: raft has no leader"),
    )


def test_a_brief_period_without_a_leader_is_not_reported(clock: list[float]) -> None:
    events = ElectionEvents("node")
    events.of(Lead(holder="b:1", holder_term=3, raft=FOLLOWER_STATUS))
    events.of(
        Lead(
            raft=replace(
                FOLLOWER_STATUS, state=CANDIDATE, leader="", notes=("raft has no leader: nobody acts",)
            )
        )
    )
    clock[0] += 1.0
    assert events.of(Lead(holder="b:1", holder_term=3, raft=FOLLOWER_STATUS)) == ()


def test_with_a_shared_store_another_lease_holder_is_reported_as_leader(clock: list[float]) -> None:
    events = ElectionEvents("node")
    assert events.of(Lead(holder="node", holder_term=2)) == ()
    assert events.of(Lead(holder="other", holder_term=3)) == (("leader", "other is the leader (term 3)"),)
