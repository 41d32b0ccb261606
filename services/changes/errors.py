"""Defines the errors that report why a change was not made. Their messages are shown to the caller."""

from __future__ import annotations

from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind


class ChangeRefusedError(Exception):
    """Raised when a change was not attempted, was rolled back, or was interrupted and will be resumed.

    ``why``, if set, is the reason to display with the finding. If another recovery prevents the change,
    ``retry_within`` is the maximum backoff in seconds.
    """

    def __init__(self, text: str, why: Advice | None = None, *, retry_within: float | None = None) -> None:
        super().__init__(text)
        self.why = why
        self.retry_within = retry_within
        self.kind = text.kind if isinstance(text, Advice) else AdviceKind.NONE


class ClusterLockedError(ChangeRefusedError):
    """Raised when another change has locked the cluster."""


class TryAgainError(ChangeRefusedError):
    """Raised when another failover ended without a promotion. Poll the cluster and retry the request."""


class ChangeInterruptedError(ChangeRefusedError):
    """Raised when a change has begun, and this leader or the next will complete it or roll it back."""
