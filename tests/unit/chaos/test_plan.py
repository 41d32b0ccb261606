"""The plan of faults that a seed produces."""

from __future__ import annotations

from itertools import islice

import pytest

from tests.chaos.plan import KINDS, OPERATIONS, STAGES, rounds

ROUNDS = 400


@pytest.mark.parametrize("setup", ["raft", "shared"])
def test_the_seed_determines_the_plan(setup: str) -> None:
    first, again, other = (
        list(islice(rounds(seed, setup, can_cut=True), ROUNDS)) for seed in (1, 1, 2)
    )  # fmt: skip
    assert first == again
    assert first != other


@pytest.mark.parametrize("setup", ["raft", "shared"])
@pytest.mark.parametrize("can_cut", [True, False])
def test_a_round_has_at_most_one_fault_per_group_and_every_kind_occurs(setup: str, can_cut: bool) -> None:
    group_of = {kind.name: kind.group for kind in KINDS}
    group_of["leader-pause"], happened = "node", set()
    for plan in islice(rounds(3, setup, can_cut=can_cut), 2 * ROUNDS):
        groups = [group_of[fault.kind] for fault in plan.faults]
        assert bool(groups) != bool(plan.operation)
        assert len(groups) == len(set(groups)), "at most one fault per group"
        happened |= {fault.kind for fault in plan.faults}
    possible = {
        kind.name for kind in KINDS if kind.setup in ("", setup) and (can_cut or not kind.cuts)
    }  # fmt: skip
    assert happened == possible | {"leader-pause"}


@pytest.mark.parametrize(("setup", "family"), [("raft", "raft"), ("galera", "shared")])
def test_every_operation_and_stage_comes_soon_after_the_upgrade(setup, family):
    count = 3 + 2 * (len(OPERATIONS[family]) + len(STAGES))
    first = list(islice(rounds(5, setup, can_cut=False, upgrades=True), count))
    opening = "upgrade" if family == "raft" else "upgrade-two"
    assert [plan.operation for plan in first[:3]] == [opening, "roll-back", "upgrade"]
    assert {plan.operation for plan in first[3:]} == {"", *OPERATIONS[family]}
    assert {fault.way for plan in first for fault in plan.faults if fault.kind == "leader-pause"} == set(
        STAGES
    )
