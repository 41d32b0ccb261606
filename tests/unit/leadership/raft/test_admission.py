"""Which of two separate raft clusters may have a leader."""

from dataclasses import replace

from services.leadership.raft.admission import AnnouncedStatus, must_yield

FIRST = AnnouncedStatus(members=frozenset("a"), cluster="1<0")
SECOND = AnnouncedStatus(members=frozenset("b"), cluster="2<0")


def test_one_of_two_lone_members_yields_before_either_has_elected_itself():
    assert must_yield("b", SECOND, FIRST)
    assert not must_yield("a", FIRST, SECOND)


def test_a_lone_member_does_not_yield_to_a_cluster_that_cannot_elect_a_leader():
    assert not must_yield("b", SECOND, replace(FIRST, problem="the disk is full"))
    assert not must_yield("b", SECOND, replace(FIRST, is_learner=True))
    assert not must_yield("b", SECOND, replace(FIRST, members=frozenset("acd")))
