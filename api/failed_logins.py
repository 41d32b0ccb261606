"""Counts the refused passwords and tokens, and logs them at a rate that a client cannot raise."""

from __future__ import annotations

import math
import time

from services.host.times import utc_now
from services.model.plurals import pluralize
from services.node.events import EventLog

_LOG_SECONDS = 10.0


class FailedLogins:
    def __init__(self, events: EventLog) -> None:
        self.count = 0
        self._events = events
        self._logged_count, self._logged_at = 0, -math.inf

    def note(self, peer: str | None, reason: str) -> None:
        """``reason`` must quote nothing that the client sent: even a user name may be a mistyped password."""
        self.count += 1
        if (now := time.monotonic()) - self._logged_at < _LOG_SECONDS:
            return
        skipped = self.count - self._logged_count - 1
        more = f" ({pluralize(skipped, 'other')} since the last such line)" if skipped else ""
        self._logged_count, self._logged_at = self.count, now
        self._events.append("login", f"failed login from {peer or 'this host'}: {reason}{more}", at=utc_now())
