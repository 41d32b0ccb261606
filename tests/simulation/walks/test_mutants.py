"""Each condition of the write gate and the delete gate is needed: without it, a walk violates a rule."""

from __future__ import annotations

import re
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from typing import Any
from unittest.mock import patch

import pytest

from services.planning import write_gate
from services.planning.rejoin import delete_gate
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.walk import SimulatedWalk
from tests.trials.scenario import Fault, Replica, Scenario
from tests.trials.walks.walk import Kind, Pace, Step, Walk

Write, Delete = write_gate.Condition, delete_gate.Condition

_TIMINGS = 30
"""The seed of a case varies only its timing."""
_ORDER = ("a", "b", "m")
_FLAT, _TIERED = (Replica("a"), Replica("b")), (Replica("a"), Replica("b", source="a"), Replica("c"))


def _step(kind: Kind, variant: str, **kwargs: Any) -> Step:
    return Step(kind, variant, **{"order": _ORDER, **kwargs})


_OLD_MASTER_RETURNS = _step(Kind.REBUILD, "old master", pace=Pace.COPYING)


@dataclass(frozen=True)
class Case:
    """A walk that only one condition keeps safe, and the violation that follows without it."""

    violation: str
    steps: tuple[Step, ...]
    policy: str = "lossless.block"
    replicas: tuple[Replica, ...] = _FLAT
    walk: dict[str, Any] = field(default_factory=dict)
    repairs: bool = False
    can_save: bool = True
    in_group: bool = False

    def play(self, seed: int) -> None:
        cluster = Scenario(
            name="", flavour="mysql", durability="lossless", replicas=self.replicas, fault=Fault.KILL,
            policy=self.policy,
        )  # fmt: skip
        simulation = SimulatedWalk(
            Walk(cluster=cluster, steps=self.steps, **self.walk), seed, in_group=self.in_group
        )
        simulation.node.settings = replace(simulation.node.settings, RecoverNonWriteableMaster=self.repairs)
        simulation.node.can_save = self.can_save
        simulation.run(simulation.play_all())

    def is_violated(self, seed: int) -> bool:
        try:
            self.play(seed)
        except BrokenPromiseError as error:
            return bool(re.match(self.violation, str(error)))
        return False


_CASES = {
    Write.ROLE: Case(
        "rule 1: .* while .* acknowledges writes",
        (_step(Kind.RESET, "split off"), _step(Kind.FAULT, Fault.STALL.value)),
        policy="",
        replicas=_TIERED,
        repairs=True,
    ),
    Write.IDENTITY: Case(
        "rule 1: .* without acknowledged writes",
        (
            _step(Kind.ROLLING_RESTART, "global switch", lasts=3),
            _step(Kind.FAULT, Fault.VICTIM_KILLED.value, order=("b",), lasts=4),
            _step(Kind.RESTORE, "snapshot", on_master=True),
            _step(Kind.RESTORE, "snapshot"),
            _step(Kind.FAULT, Fault.STALL.value),
        ),
        policy="",
        repairs=True,
    ),
    Write.EXCLUSIVITY: Case(
        "rule 1: .* while .* acknowledges writes",
        (_step(Kind.PROMOTION, "after a crash, one replica down", order=("a", "b", "c")),),
        policy="",
        repairs=True,
        replicas=(*_FLAT, Replica("c")),
    ),
    Write.NO_GROUP: Case(
        "rule 1: .* while a group takes the writes", (_step(Kind.FAULT, Fault.KILL.value),), in_group=True
    ),
    Delete.SAVED: Case("rule 2: orchestray removed the last copy", (_OLD_MASTER_RETURNS,), can_save=False),
    Delete.NO_LOCAL_DATA: Case(
        "rule 2: orchestray removed the last copy", (_OLD_MASTER_RETURNS,), walk={"schema": "binlog filter"}
    ),
    Delete.COMPLETE_COPY: Case(
        "rule 2: .* incomplete copy", (_OLD_MASTER_RETURNS,), walk={"schema": "MyISAM"}
    ),
    Delete.UNACKNOWLEDGED: Case(
        "rule 2: .* acknowledged writes that the master lacks",
        (_step(Kind.SETTING, "semi-sync off behind a partition"),),
    ),
    Delete.SAFE_PROMOTIONS: Case(
        "rule 2: .* acknowledged writes that the master lacks",
        (
            _step(Kind.FAULT, Fault.CUT_FROM_VICTIM.value, pace=Pace.AT_ONCE, lasts=1),
            _step(Kind.FORCED_FAILOVER, "dead master"),
        ),
    ),
    Delete.NOT_PAUSED: Case(
        "rule 2: .* during a pause",
        (replace(_OLD_MASTER_RETURNS, pace=Pace.SOON), _step(Kind.ROLLING_RESTART, "global switch", lasts=1)),
    ),
}


def _without(condition: Write | Delete) -> AbstractContextManager[object]:
    if isinstance(condition, Delete):
        return patch.dict(delete_gate._CHECKS, {condition: lambda _facts: ""})
    return patch.object(write_gate, f"_check_{condition.name.lower()}", lambda *_: [])


@pytest.mark.parametrize("condition", _CASES, ids=lambda condition: condition.name)
def test_a_walk_violates_a_rule_only_if_the_gate_condition_is_removed(condition: Write | Delete) -> None:
    case = _CASES[condition]
    with _without(condition):
        seed = next((seed for seed in range(_TIMINGS) if case.is_violated(seed)), None)
    assert seed is not None
    case.play(seed)


def test_every_condition_of_the_write_gate_has_a_case() -> None:
    assert set(Write) <= _CASES.keys()
