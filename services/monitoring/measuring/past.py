"""The last half hour of replication: how far each server lagged, and since when it does not replicate."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.monitoring.measuring.poll_minutes import PollMinutes

__all__ = ["TREND_MINUTES", "Past"]

TREND_MINUTES = 30
_MINUTE = 60


class Past:
    """Of one process: what was before its start is not known. Holds only servers that lagged or stopped."""

    def __init__(self) -> None:
        self._lags: dict[InstanceKey, dict[int, int]] = {}
        """The greatest lag, in seconds, by minute since 1970. Minutes without lag are left out."""
        self._stopped: dict[InstanceKey, str] = {}
        self._known: set[InstanceKey] = set()
        self._began: int | None = None
        self.polls = PollMinutes()

    def note(self, instances: Iterable[Instance], unix_time: float, at: str) -> None:
        """These have been polled again. ``at`` is the same time as text."""
        minute = int(unix_time // _MINUTE)
        self._began = minute if self._began is None else self._began
        for one in instances:
            lag = one.replication_lag_seconds
            if lag and lag > one.sql_delay_seconds:
                lags = self._lags.setdefault(one.key, {})
                lags[minute] = max(lag - one.sql_delay_seconds, lags.get(minute, 0))
                while len(lags) > TREND_MINUTES:
                    del lags[next(iter(lags))]
            if one.replication_running or not one.is_replica:
                self._stopped.pop(one.key, None)
            elif one.last_check_outcome.is_answer:
                self._stopped.setdefault(one.key, at if one.key in self._known else "")
            self._known.add(one.key)

    def forget(self, keys: Iterable[InstanceKey]) -> None:
        for key in keys:
            self._lags.pop(key, None)
            self._stopped.pop(key, None)
            self._known.discard(key)

    def stopped_at(self, key: InstanceKey) -> str:
        """Since when it does not replicate; empty: it does, or that was before the start."""
        return self._stopped.get(key, "")

    def trend(self, keys: Iterable[InstanceKey], unix_time: float) -> list[int | None]:
        """The greatest lag among these in each of the last minutes, the newest last; None: not known.

        Empty if none of them lagged.
        """
        now = int(unix_time // _MINUTE)
        first = now - TREND_MINUTES + 1
        worst: dict[int, int] = {}
        for key in keys:
            for minute, lag in self._lags.get(key, {}).items():
                if minute >= first:
                    worst[minute] = max(lag, worst.get(minute, 0))
        began = now if self._began is None else self._began
        if not worst:
            return []
        return [worst.get(minute, 0) if minute >= began else None for minute in range(first, now + 1)]
