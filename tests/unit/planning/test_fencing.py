"""The position of the FenceProcesses step in a failover plan."""

from __future__ import annotations

import pytest

from services.changes.journal.plans import decode_steps, encode_steps
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import (
    LOSSLESS,
    acknowledging,
    key,
    master,
    only_step,
    plan_of,
    replica,
    stage_summaries,
)


@pytest.mark.parametrize("required", [True, False])
def test_fencing_runs_after_preparation_and_before_the_successor_is_made_writable(required: bool) -> None:
    policy = PromotionPolicy(fences=True, fence_required=required)
    plan = plan_of(master(**LOSSLESS), acknowledging("a", "m:1-4", "m:4-5"), policy=policy)
    assert stage_summaries(plan)[:5] == [
        "drain a (m:4-5)",
        "dial-old-master m, semi-sync-source a",
        "fence m of a",
        "dial-old-master m",  # the old master may have come back during fencing
        "open a",
    ]
    fence = only_step(plan, StepKind.FENCE)
    assert (fence.required, fence.undo) == (required, "")
    # The step belongs to the old master, so its failure does not cause another candidate to be tried.
    assert fence.instance == key("m")
    assert decode_steps(encode_steps(plan.steps)) == plan.steps


def test_no_fence_step_is_added_without_fence_processes() -> None:
    assert stage_summaries(plan_of(master(), replica("a")))[:2] == ["dial-old-master m", "open a"]
