"""Frozen walks that guard against a fault of the product or the simulator. None may violate a rule."""

from __future__ import annotations

import shlex

import pytest

from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.frozen import FrozenWalk, read_frozen
from tests.simulation.walks.walk import play

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("frozen", read_frozen("regressions/*.ini"), ids=lambda frozen: frozen.name)
def test_no_rule_is_violated(frozen: FrozenWalk) -> None:
    try:
        play(frozen)
    except BrokenPromiseError as violation:
        pytest.fail(f"{violation}\nreplay: scripts/simulate --walks --name {shlex.quote(frozen.name)}")
