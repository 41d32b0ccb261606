"""Maps each kind of step to the action that performs it."""

from __future__ import annotations

import pkgutil
from collections.abc import Awaitable, Callable
from importlib import import_module
from typing import TypeVar

from services.changes import steps
from services.changes.environment import Environment
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

Action = Callable[[Step, Environment], Awaitable[None]]
_Action = TypeVar("_Action", bound=Action)
_ACTIONS: dict[StepKind, Action] = {}


def implements(kind: StepKind) -> Callable[[_Action], _Action]:
    """Register the decorated function as the action for a step kind. The action must be idempotent."""

    def register(action: _Action) -> _Action:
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
