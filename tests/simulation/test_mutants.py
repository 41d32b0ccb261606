"""Tests the simulation itself: a raft core that lacks one rule is caught by the schedule for that rule."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from services.leadership.consensus.core import Raft
from services.leadership.consensus.state import ConsensusError
from tests.simulation import mutants, schedules
from tests.simulation.changes import simulate_member_changes
from tests.simulation.chaos import simulate_faults

Schedule = Callable[[type[Raft]], None]

_CAUGHT = [
    (mutants.ForgetsVote, schedules.restart_after_voting, "two leaders in term"),
    (mutants.ForgetsLog, schedules.restart_after_acknowledging, "lacks the committed|is not elected"),
    (mutants.CommitsByCountingOlderTerms, schedules.figure_8, "lacks the committed|committed entry"),
    (mutants.CommitsUnverifiedLog, schedules.commit_beyond_verified_prefix, "applies .*, others"),
    (
        mutants.CommitsBeforeComparingLogs,
        schedules.old_leader_returns_after_compaction,
        "applies .*, others|committed entry",
    ),
    (mutants.NoGraceAfterRestart, schedules.restart_inside_a_lease, "may act in term"),
    (mutants.NoLogCheckInVote, schedules.log_grows_between_prevote_and_vote, "lacks the committed"),
    (mutants.LeaseFromReceipt, schedules.delayed_append_reply, "may act in term|assert not"),
    (mutants.IgnoresExtension, schedules.campaign_during_an_extension, "may act in term"),
    (mutants.ForgetsExtension, schedules.restart_inside_an_extension, "may act in term"),
    (mutants.NoStickyFollowers, schedules.campaign_during_a_lease, "may act in term"),
]


@pytest.mark.parametrize(
    ("mutant", "schedule", "message"), _CAUGHT, ids=[mutant.__name__ for mutant, _, _ in _CAUGHT]
)
def test_a_mutant_is_caught_by_its_schedule(mutant: type[Raft], schedule: Schedule, message: str) -> None:
    with pytest.raises((AssertionError, ConsensusError), match=message):
        schedule(mutant)


@pytest.mark.parametrize(
    "schedule", [schedule for _, schedule, _ in _CAUGHT], ids=lambda schedule: schedule.__name__
)
def test_the_real_core_passes_each_schedule(schedule: Schedule) -> None:
    schedule(Raft)


@pytest.mark.parametrize(
    "mutant",
    [
        mutants.ForgetsLog,
        mutants.CommitsBeforeComparingLogs,
        pytest.param(mutants.LeaseFromReceipt, marks=pytest.mark.long),
    ],
)
def test_a_mutant_is_caught_by_random_faults_within_400_seeds(mutant: type[Raft]) -> None:
    for seed in range(400):
        try:
            simulate_faults(seed, mutant)
        except AssertionError, ConsensusError:
            return
    pytest.fail(f"no seed catches {mutant.__name__}")


def test_membership_changes_catch_a_core_that_counts_configured_members_as_voters() -> None:
    for seed in range(300):
        try:
            simulate_member_changes(seed, mutants.CountsConfiguredMembers)
        except (AssertionError, ConsensusError) as error:
            if "two leaders" in str(error) or "lacks the committed" in str(error) or "may act" in str(error):
                return
    pytest.fail("no seed catches it")
