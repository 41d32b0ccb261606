"""With one rule of the product missing, a seed breaks the promise that the rule is for.

Each search starts at a seed that is known to catch the mutant: ``scripts/simulate --mutants`` prints them.
"""

from __future__ import annotations

import pytest

from tests.simulation.recoveries.mutants import MUTANTS, first_to_catch
from tests.simulation.recoveries.story import story
from tests.simulation.recoveries.trial import trial

_FOUND_BY = {
    "never promotes": (trial, 0),
    "absent replicas are never released": (trial, 152),
    "a refusal names no command": (trial, 5),
    "must_not is no ban": (story, 2),
    "an old master is not dialled again": (story, 119),
    "a relay log is not executed": (trial, 61),
    "others are not read from": (trial, 140),
    "rule 3 is removed": (trial, 0),
    "what replicas forgot is not missed": (story, 469),
    "no evidence of death is needed": (story, 6),
    "recoveries do not exclude each other": (story, 1),
    "a recovery keeps its cluster": (story, 0),
    "fragments are clusters": (story, 274),
    "an open candidate is taken for closed": (story, 10),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_a_missing_rule_is_found(name: str) -> None:
    run, first = _FOUND_BY[name]
    seed = first_to_catch(name, run, range(first, first + 1000))
    assert seed is not None
    run(seed)  # with the rule, the same seed breaks nothing
