"""Defines the errors that a step can raise. The rule numbers refer to docs/concepts/failover.md.

A step can also raise ``services.mysql.session.LeaseEndedError``, after which the term makes no more changes.
"""

from __future__ import annotations

from services.planning.plan import Step


class ExecutionError(Exception):
    """The base class of errors that occur while a plan is executed."""


class StepFailedError(ExecutionError):
    """Raised when a required step fails. Its changes may have to be undone."""

    def __init__(self, step: Step, reason: str) -> None:
        super().__init__(f"{step.title}: {reason}")
        self.step = step
        self.reason = reason


class ServerFailedError(StepFailedError):
    """Raised when the server rejects a statement, or the connection to it fails."""


class StillReadOnlyError(ServerFailedError):
    """Raised when a server fails before the statement that would make it writable was sent."""


class NoProgressError(StepFailedError):
    """Raised when a replica makes no progress on its relay log. The next candidate is then tried (rule 1)."""


class MasterReachableError(StepFailedError):
    """Raised when the recheck before a promotion finds that the failed master is up (rule 12).

    If the master came back read-only, ``surplus`` holds its additional transactions.
    """

    def __init__(self, step: Step, reason: str, *, surplus: str = "") -> None:
        super().__init__(step, reason)
        self.surplus = surplus


class RecoveryInterruptedError(ExecutionError):
    """Raised when a recovery cannot continue for now. Its journal records the completed steps."""
