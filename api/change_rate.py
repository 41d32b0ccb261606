"""Limits the rate of change requests per caller, so that a runaway script cannot overload the leader."""

from __future__ import annotations

import time
from collections import OrderedDict

_CALLERS_MAX = 1000


class ChangeRateLimiter:
    """A token bucket per caller. It refills steadily and allows bursts of a tenth of the per-minute limit."""

    def __init__(self) -> None:
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()  # caller: (tokens, update time)

    def is_exceeded(self, caller: str, per_minute: int, now: float | None = None) -> bool:
        """Return whether the caller is over the limit; if not, count the request. A limit of 0 is off."""
        if per_minute <= 0:
            return False
        now = time.monotonic() if now is None else now
        capacity = max(1.0, per_minute / 10)
        tokens, updated_at = self._buckets.get(caller, (capacity, now))
        tokens = min(capacity, tokens + (now - updated_at) * per_minute / 60)
        exceeded = tokens < 1
        self._buckets[caller] = (tokens if exceeded else tokens - 1, now)
        self._buckets.move_to_end(caller)
        if len(self._buckets) > _CALLERS_MAX:
            self._buckets.popitem(last=False)
        return exceeded
