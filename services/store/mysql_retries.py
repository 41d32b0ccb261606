"""Decides whether to retry a transaction that failed on a MySQL or MariaDB backend, and after what delay.

In a multi-primary cluster, one of two conflicting transactions is rolled back at commit. The other succeeds,
so all transactions succeed after a few attempts. Random delays prevent repeated conflicts.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from services.store.backend import MySQLBackend
from services.store.mysql_errors import CONFLICTS, LOCK_WAIT, LOST, NOT_READY, READ_ONLY
from services.store.mysql_session import LOCK_WAIT_SECONDS

__all__ = ["ATTEMPTS", "CONFLICT_ATTEMPTS", "FailedAttempt"]

ATTEMPTS = 3
CONFLICT_ATTEMPTS = 10
_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 0.02, 0.2
_NOT_READY_SECONDS = 0.1
_MARGIN_SECONDS = 0.5
"""After a lock wait timeout, retry only if another full wait plus this margin fits in the time limit."""
_ROLLED_BACK = CONFLICTS | READ_ONLY
"""Errors which guarantee that nothing was written, even when COMMIT returns them."""


@dataclass(frozen=True, slots=True)
class FailedAttempt:
    """A failed attempt and its error number. ``is_new`` means that its session was newly opened."""

    number: int
    is_new: bool
    committing: bool

    def ends_session(self, backend: MySQLBackend) -> bool:
        """Return whether the next attempt needs a new session, which a proxy may route to another server."""
        became_read_only = self.number in READ_ONLY and backend.rejects_read_only
        return became_read_only or self.number in LOST | NOT_READY

    def pause_seconds(self, backend: MySQLBackend, attempt: int, left_seconds: float) -> float | None:
        """Return the delay before the next attempt, or None to stop retrying. ``attempt`` starts at 1."""
        if self.committing and self.number not in _ROLLED_BACK:
            return None  # the outcome of the commit is unknown
        if attempt >= (CONFLICT_ATTEMPTS if self.number in CONFLICTS else ATTEMPTS):
            return None
        if self.number in CONFLICTS:
            longest = min(_PAUSE_SECONDS * 2 ** (attempt - 1), _LONGEST_PAUSE_SECONDS)
            return random.uniform(0.0, longest)  # noqa: S311
        if self.number in NOT_READY:
            return _NOT_READY_SECONDS * attempt
        should_retry = (
            (self.number == LOCK_WAIT and left_seconds > LOCK_WAIT_SECONDS + _MARGIN_SECONDS)
            or (self.number in READ_ONLY and backend.rejects_read_only)
            or (self.number in LOST and not self.is_new)
        )
        return _PAUSE_SECONDS if should_retry else None
