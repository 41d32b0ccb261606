"""Each condition of the write gate and the delete gate is needed: without it, a walk violates a rule."""

from __future__ import annotations

import inspect
import re
from contextlib import AbstractContextManager
from dataclasses import replace
from unittest.mock import patch

import pytest

from services.cluster_record import exclusivity, write_gate
from services.model.advice_kinds import AdviceKind
from services.planning.rejoin import delete_gate
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.frozen import FrozenWalk, find_frozen
from tests.simulation.walks.walk import play

Write, Delete = AdviceKind, delete_gate.Condition

_TIMINGS = 30
"""A change in the product can shift a walk's timing, so the timings after the frozen one are tried too."""

_WALK_NAMES = {  # in frozen_walks/gate_conditions.ini
    Write.ROLE: "a split-off intermediate master is not made writable",
    Write.IDENTITY_AND_DATA: "a master that was restored from a snapshot is not made writable",
    Write.EXCLUSIVITY: "the old master is not made writable beside a manually promoted replica",
    Write.NO_GROUP: "the replica of a dead group member is not promoted",
    Delete.NO_LOCAL_DATA: "an old master with unlogged rows is not wiped",
    Delete.COMPLETE_COPY: "an old master is not wiped for a copy without MyISAM tables",
    Delete.UNACKNOWLEDGED: "an old master that committed without semi-sync is not wiped",
    Delete.SAFE_PROMOTIONS: "an old master with acknowledged writes is not wiped after a forced failover",
    Delete.NOT_PAUSED: "an old master is not wiped while recoveries are disabled",
}


def _without(condition: Write | Delete) -> AbstractContextManager[object]:
    if isinstance(condition, Delete):
        return patch.dict(delete_gate._CHECKS, {condition: lambda _facts: ""})
    return patch.object(
        write_gate, f"_check_{condition.name.lower().removesuffix('_and_data')}", lambda *_: []
    )


def _has_expected_violation(frozen: FrozenWalk) -> bool:
    try:
        play(frozen)
    except BrokenPromiseError as violation:
        return frozen.expects(violation)
    return False


@pytest.mark.parametrize("condition", _WALK_NAMES, ids=lambda condition: condition.name)
def test_each_gate_condition_is_needed_to_prevent_a_safety_violation(condition: Write | Delete) -> None:
    frozen = find_frozen(_WALK_NAMES[condition])
    timings = (replace(frozen, timing_seed=frozen.timing_seed + offset) for offset in range(_TIMINGS))
    with _without(condition):
        violating = next(filter(_has_expected_violation, timings), None)
    assert violating is not None
    play(violating)  # with the condition in place, the judge raises no error


def test_every_condition_of_the_write_gate_has_a_case() -> None:
    used = re.findall(r"AdviceKind\.(\w+)", inspect.getsource(write_gate) + inspect.getsource(exclusivity))
    assert {Write[name] for name in used} == {name for name in _WALK_NAMES if isinstance(name, Write)}
