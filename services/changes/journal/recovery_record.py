"""What a recovery decided on and how each step went, to explain it afterwards. In memory while it runs."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from services.planning.eligibility import PromotionPolicy
from services.planning.failover.frozen_cluster import Frozen
from services.planning.plan import FailoverPlan, Refusal, Step

__all__ = ["Decision", "RecoveryRecord", "StepRun", "remark"]

_remarks: ContextVar[list[str] | None] = ContextVar("remarks", default=None)


def remark(text: str) -> None:
    """What the step that runs here has seen. Nothing happens outside a step."""
    remarks = _remarks.get()
    if remarks is not None:
        remarks.append(text)


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The input of ``plan_promotion``, and what it returned."""

    frozen: Frozen
    policy: PromotionPolicy
    first_step: int
    decided: FailoverPlan | Refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRun:
    """``began``: seconds since the record began. ``error`` is empty if the step succeeded."""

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
        """The body does this step."""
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
