"""The walks that show the known limits in ``docs/concepts/guarantees.md``. Each violates one rule.

If a walk stops failing, read its log. If the limit is closed, move the walk to ``frozen_walks/regressions``
and update the page. If only the timing has shifted, give the walk a ``timing`` with which it fails again.
"""

from __future__ import annotations

import pytest

from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.frozen import FrozenWalk, read_frozen
from tests.simulation.walks.walk import play


@pytest.mark.xfail(strict=True, raises=BrokenPromiseError, reason="a known limit")
@pytest.mark.parametrize("frozen", read_frozen("known_limits.ini"), ids=lambda frozen: frozen.name)
def test_no_rule_is_violated(frozen: FrozenWalk) -> None:
    try:
        play(frozen)
    except BrokenPromiseError as violation:
        if not frozen.expects(violation):
            pytest.fail(f"expected {frozen.violation!r}, but the judge found: {violation}")
        raise
