"""Plans of operations that somebody requests, on servers that work."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import Recovery
from services.planning.plan import Step, StepKind

__all__ = ["PLAN_CHANGED", "OperationPlan", "OperationRefusal", "OperationResult"]


_SUMMARY_STEPS = 5
PLAN_CHANGED = "the topology has changed since this was planned, and nothing was done: plan it again"
"""Why a plan that was confirmed is refused."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationPlan:
    """What will be done, in order. Steps of one stage run side by side, stages one after another."""

    name: str
    """As the API has it: ``relocate-replicas``."""
    subject: InstanceKey
    """The server that it is about."""
    steps: tuple[Step, ...]
    successor: InstanceKey = NO_KEY
    """Of a takeover: the new master. Of a regrouping: the replica that becomes the source of the others."""
    checks: tuple[str, ...] = ()
    """What was found to hold when this was planned."""
    left_out: tuple[tuple[InstanceKey, str], ...] = ()
    """Of several servers those for which it cannot be done, with the reasons."""
    notes: tuple[str, ...] = ()
    """What a person should know before confirming it."""
    loss: int | None = None
    """Of a forced failover: at least so many transactions will be lost."""
    warning: str = ""
    """Why commits will wait afterwards, or what a rebuild risks. It is among the notes, and in the reply."""

    @property
    def switch(self) -> Step | None:
        """Of a takeover: the step before which everything can be put back, and after which nothing is."""
        return next((step for step in self.steps if step.kind is StepKind.SWITCH), None)

    @property
    def id(self) -> str:
        """The same for plans that do the same to the same servers."""
        steps = ((one.stage, one.kind.value, str(one.instance), str(one.source)) for one in self.steps)
        left_out = sorted(str(key) for key, _ in self.left_out)
        what = (self.name, str(self.subject), str(self.successor), *steps, *left_out)
        return hashlib.sha256(repr(what).encode()).hexdigest()[:32]

    @property
    def summary(self) -> str:
        """Its first steps, in one line."""
        steps = "; ".join(f"{step.instance}: {step.what}" for step in self.steps[:_SUMMARY_STEPS])
        return f"run these steps: {steps}{'; …' if len(self.steps) > _SUMMARY_STEPS else ''}"

    @property
    def servers(self) -> tuple[InstanceKey, ...]:
        """All that it touches."""
        named = (key for step in self.steps for key in (step.instance, step.source))
        return tuple(dict.fromkeys(key for key in named if key != NO_KEY))


@dataclass(frozen=True, slots=True)
class OperationRefusal:
    """Nothing is done: the precondition that fails, and the mend."""

    reason: str

    def __str__(self) -> str:
        return self.reason


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationResult:
    """What became of a request."""

    plan: OperationPlan
    recovery: Recovery | None = None
    """As it is registered; None for a dry run."""
    failures: tuple[tuple[InstanceKey, str], ...] = ()
    """Of several servers those for which it was not done, with the reasons."""
    instances: tuple[Instance, ...] = ()
    """The changed servers as they are now."""
