"""With any one rule removed from the product, some seed violates the invariant that the rule protects.

Each search starts at a seed that is known to catch the mutant: ``scripts/simulate --mutants`` prints them.
"""

from __future__ import annotations

import pytest

from tests.simulation.recoveries.mutants import MUTANTS, first_to_catch
from tests.simulation.recoveries.random_faults import run_random_faults
from tests.simulation.recoveries.trial import trial

_CAUGHT_BY = {
    "never promotes": (trial, 0),
    "absent replicas are never released": (trial, 152),
    "a refusal names no command": (trial, 5),
    "must_not is no ban": (run_random_faults, 2),
    "an old master is not dialled again": (run_random_faults, 119),
    "a relay log is not executed": (trial, 61),
    "others are not read from": (trial, 140),
    "rule 3 is removed": (trial, 0),
    "what replicas forgot is not missed": (run_random_faults, 469),
    "no evidence of death is needed": (run_random_faults, 6),
    "recoveries do not exclude each other": (run_random_faults, 1),
    "a recovery keeps its cluster": (run_random_faults, 0),
    "fragments are clusters": (run_random_faults, 274),
    "an open candidate is taken for closed": (run_random_faults, 10),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_each_mutant_is_caught_by_a_seed_that_the_product_passes(name: str) -> None:
    run, first = _CAUGHT_BY[name]
    seed = first_to_catch(name, run, range(first, first + 1000))
    assert seed is not None
    run(seed)  # the same seed passes with the rule in place
