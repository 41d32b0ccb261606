"""The raft members' views of a master, and the vote on whether it is dead."""

from __future__ import annotations

from itertools import combinations_with_replacement

import pytest

from services.analysis import (
    AnalysisPolicy,
    MemberView,
    Opinion,
    RecoveryKind,
    ReplicationAnalysis,
    analyze,
    tally_votes,
)
from services.model.instance import CheckOutcome
from services.model.topology.tree import TreePolicy, derive
from tests.support.messages import mentions
from tests.unit.analysis.builders import CANNOT_CONNECT, LOST, NOW, key, server

MEMBERS = "abcde"
REFUSED, OK, SILENT = CheckOutcome.REFUSED, CheckOutcome.OK, CheckOutcome.SILENT


def view_with(opinion: Opinion) -> MemberView:
    outcome = {Opinion.ALIVE: OK, Opinion.UNKNOWN: CheckOutcome.UNRESOLVED}.get(opinion, REFUSED)
    return MemberView(outcome=outcome, reached=0 if opinion is Opinion.BLIND else 2, dialled=2, at="12:00:00")


@pytest.mark.parametrize("outcome", list(CheckOutcome))
@pytest.mark.parametrize(("reached", "dialled"), [(0, 0), (0, 2), (1, 2)])
def test_a_members_opinion_depends_on_its_checks_of_the_master_and_replicas(
    outcome: CheckOutcome, reached: int, dialled: int
) -> None:
    """Any reply means alive. A failed connection means dead, unless the member tried replicas and reached
    none.
    """
    opinion = MemberView(outcome=outcome, reached=reached, dialled=dialled).opinion
    if outcome.has_replied:
        assert opinion is Opinion.ALIVE
    elif not outcome.is_connection_failure:
        assert opinion is Opinion.UNKNOWN
    else:
        assert opinion is (Opinion.BLIND if (reached, dialled) == (0, 2) else Opinion.DEAD)


TABLE = [
    # number of members, the opinions received, whether the master is dead, whether the vote is still open
    (1, "D", True, False),
    (2, "D", False, True),
    (2, "DD", True, False),
    (2, "DA", False, False),
    (3, "", False, True),
    (3, "D", False, True),
    (3, "DD", True, False),
    (3, "DA", False, True),
    (3, "DDA", True, False),
    (3, "DAA", False, False),
    (3, "DB", False, True),
    (3, "DBB", False, False),
    (3, "DU", False, True),
    (3, "DUU", False, False),
    (3, "AA", False, False),
    (4, "DD", False, True),
    (4, "DDA", False, True),
    (4, "DDAA", False, False),
    (4, "DDD", True, False),
    (5, "DD", False, True),
    (5, "DDAA", False, True),
    (5, "DDD", True, False),
    (5, "DDDAA", True, False),
    (5, "DDBUA", False, False),
]
OPINIONS = {"D": Opinion.DEAD, "A": Opinion.ALIVE, "B": Opinion.BLIND, "U": Opinion.UNKNOWN}


@pytest.mark.parametrize(("number", "opinions", "is_dead", "is_open"), TABLE)
def test_the_verdict_follows_from_the_opinions_received(
    number: int, opinions: str, is_dead: bool, is_open: bool
) -> None:
    members = MEMBERS[:number]
    views = {member: view_with(OPINIONS[letter]) for member, letter in zip(members, opinions, strict=False)}
    verdict = tally_votes(members, views)
    assert (verdict.is_dead, verdict.is_open) == (is_dead, is_open)
    assert len(verdict.facts) == number


def test_only_a_strict_majority_of_all_members_is_enough() -> None:
    """Try every cluster size up to seven, and every combination of opinions and missing responses."""
    for number in range(1, 8):
        members = "abcdefg"[:number]
        for opinions in combinations_with_replacement([None, *Opinion], number):
            views = {
                member: view_with(opinion)
                for member, opinion in zip(members, opinions, strict=True)
                if opinion is not None
            }
            dead = sum(opinion is Opinion.DEAD for opinion in opinions)
            assert tally_votes(members, views).is_dead == (2 * dead > number), opinions


def test_votes_of_non_members_are_ignored() -> None:
    views = {name: view_with(Opinion.DEAD) for name in ("a", "stranger", "another")}
    verdict = tally_votes("abc", views)
    assert not verdict.is_dead
    assert not any("stranger" in fact for fact in verdict.facts)


def test_the_facts_list_each_members_observation_and_its_time() -> None:
    views = {
        "a": MemberView(outcome=REFUSED, error="nobody listens", reached=1, dialled=2, at="10:00:01"),
        "b": MemberView(outcome=OK, at="10:00:02"),
    }
    assert tally_votes("abc", views).facts == (
        "a reports dead at 10:00:01: refused (nobody listens); it can reach replicas",
        "b reports alive at 10:00:02: ok",
        "c did not respond",
    )


# The finding


def _master_finding(*, replica: dict[str, object], disputed: bool) -> ReplicationAnalysis:
    servers = server("m", "", LOST), server("a", "m", replica)
    (entry,) = (
        finding
        for finding in analyze(
            derive(servers, (), TreePolicy(), NOW),
            AnalysisPolicy(),
            NOW,
            disputed={key("m"): ("b reports alive",)} if disputed else {},
        )
        if finding.analyzed_instance_key == key("m")
    )
    return entry


def test_a_disputed_master_is_not_actionable_and_the_finding_lists_the_votes() -> None:
    entry = _master_finding(replica=CANNOT_CONNECT, disputed=False)
    assert (entry.analysis.value, entry.actionable) == ("DeadMaster", True)
    entry = _master_finding(replica=CANNOT_CONNECT, disputed=True)
    assert (entry.analysis.value, entry.actionable) == ("DisputedMaster", False)
    assert (entry.recovery, entry.is_detected) == (RecoveryKind.NONE, True)
    assert mentions(entry.description, "DeadMaster", "this node")
    assert "b reports alive" in entry.description
    assert "b reports alive" in entry.reasons


def test_a_dispute_does_not_change_an_unreachable_master_finding() -> None:
    entry = _master_finding(replica={}, disputed=True)
    assert entry.analysis.value == "UnreachableMaster"
