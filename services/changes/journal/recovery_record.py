"""Collects a running recovery's decisions and step results in memory, so that it can be explained later."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from services.planning.eligibility import PromotionPolicy
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, Refusal, Step

_remarks: ContextVar[list[str] | None] = ContextVar("remarks", default=None)


def remark(text: str) -> None:
    """Attach an observation to the currently running step. This does nothing outside a step."""
    remarks = _remarks.get()
    if remarks is not None:
        remarks.append(text)


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The arguments and the result of one call to ``plan_promotion``."""

    frozen: FrozenCluster
    policy: PromotionPolicy
    first_step: int
    decided: FailoverPlan | Refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRun:
    """A step's result. ``began`` is in seconds since recording started, and ``error`` is "" on success."""

    step: Step
    began: float
    took: float
    saw: tuple[str, ...] = ()
    error: str = ""


@dataclass(slots=True)
class RecoveryRecord:
    decisions: list[Decision] = field(default_factory=list)
    steps: list[StepRun] = field(default_factory=list)
    _began: float = field(default_factory=time.monotonic)

    @contextmanager
    def running(self, step: Step) -> Iterator[None]:
        """Record the timing, remarks and error of the step that runs inside the block."""
        began, error, remarks = time.monotonic(), "", list[str]()
        token = _remarks.set(remarks)
        try:
            yield
        except BaseException as failure:
            error = str(failure) or type(failure).__name__
            raise
        finally:
            _remarks.reset(token)
            took = time.monotonic() - began
            self.steps.append(
                StepRun(step=step, began=began - self._began, took=took, saw=tuple(remarks), error=error)
            )
