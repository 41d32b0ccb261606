"""The transitions of a durability policy are safe wherever they are interrupted."""

from collections import Counter

import pytest

from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind
from tests.simulation.durability import simulate


@pytest.mark.parametrize("seeds", [20, pytest.param(2000, marks=pytest.mark.long)])
def test_every_transition_is_safe_when_interrupted_after_any_step(seeds):
    interruptions = Counter()
    for seed in range(seeds):
        try:
            interruptions += simulate(seed)
        except AssertionError as error:
            pytest.fail(f"seed {seed}: {error}")
    assert interruptions.keys() == {transition.value for transition in Transition}


@pytest.mark.parametrize(
    ("transition", "postponed"),
    [
        (Transition.JOIN, StepKind.RECORD_DURABILITY),
        (Transition.SUSPEND, StepKind.RECORD_DURABILITY),
        (Transition.LOWER_COUNT, StepKind.RECORD_DURABILITY),
        (Transition.RESTORE, StepKind.SEMI_SYNC_SOURCE),
        (Transition.MAKE_WRITABLE, StepKind.SEMI_SYNC_SOURCE),
    ],
)
def test_the_simulation_catches_plan_steps_in_the_wrong_order(transition, postponed):
    def mutate(plan):
        return sorted(plan.steps, key=lambda step: plan.name == transition and step.kind is postponed)

    with pytest.raises(AssertionError, match=r"unrecorded|overstates|commits alone"):
        [simulate(seed, mutate) for seed in range(200)]
