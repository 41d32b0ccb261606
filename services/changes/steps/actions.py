"""Maps each kind of step to the action that performs it."""

from __future__ import annotations

import pkgutil
from collections.abc import Awaitable, Callable
from importlib import import_module

from services.changes import steps
from services.changes.environment import Environment
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

Action = Callable[[Step, Environment], Awaitable[None]]
_ACTIONS: dict[StepKind, Action] = {}


def implements[A: Action](kind: StepKind) -> Callable[[A], A]:
    """Register the decorated function as the action for a step kind. The action must be idempotent."""

    def register(action: A) -> A:
        if _ACTIONS.setdefault(kind, action) is not action:
            raise ImportError(f"the step kind {kind.value} has two actions")
        return action

    return register


def load_actions() -> dict[StepKind, Action]:
    """Import every module of this package and return the actions. Raise ImportError if a kind has none."""
    for module in pkgutil.iter_modules(steps.__path__, f"{steps.__name__}."):
        import_module(module.name)
    if missing := [kind.value for kind in StepKind if kind not in _ACTIONS]:
        raise ImportError(f"these step kinds have no action: {', '.join(missing)}")
    return dict(_ACTIONS)
