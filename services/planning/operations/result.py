"""The result of a requested operation, as its caller receives it."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.planning.plan import Plan

__all__ = ["OperationResult"]


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationResult:
    """What became of a request."""

    plan: Plan
    recovery: Recovery | None = None
    """As it is registered; None for a dry run."""
    failures: tuple[tuple[InstanceKey, str], ...] = ()
    """Of several servers those for which it was not done, with the reasons."""
    instances: tuple[Instance, ...] = ()
    """The changed servers as they are now."""
