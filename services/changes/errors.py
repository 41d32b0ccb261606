"""Why a change was not made. The text is for the caller.

ChangeRefusedError      it was not attempted, was rolled back, or was interrupted and will be resumed
├── ClusterHeldError    another change has the cluster
└── TryAgainError       another failover ended without a promotion: poll the cluster and repeat the request
"""

from __future__ import annotations

from services.changes.reasons import NoRecoveryReason

__all__ = ["ChangeRefusedError", "ClusterHeldError", "TryAgainError"]


class ChangeRefusedError(Exception):
    """``why`` is set if the reason is to be shown with the finding.

    ``retry_within`` is set if another recovery is in the way: the most seconds to back off.
    """

    def __init__(
        self, text: str, why: NoRecoveryReason | None = None, *, retry_within: float | None = None
    ) -> None:
        super().__init__(text)
        self.why = why
        self.retry_within = retry_within


class ClusterHeldError(ChangeRefusedError):
    pass


class TryAgainError(ChangeRefusedError):
    pass
