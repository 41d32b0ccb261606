"""Recent replication history: each server's lag over the last 30 minutes, and when replication stopped."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.monitoring.measuring.poll_minutes import PollMinutes

TREND_MINUTES = 30
_MINUTE = 60


class ReplicationHistory:
    """The history since this process started. It has entries only for servers that lagged or stopped."""

    def __init__(self) -> None:
        self._lags: dict[InstanceKey, dict[int, int]] = {}
        """The maximum lag in seconds, keyed by minute since the epoch. Minutes without lag are omitted."""
        self._stopped: dict[InstanceKey, str] = {}
        self._known: set[InstanceKey] = set()
        self._first_minute: int | None = None
        self.polls = PollMinutes()

    def note(self, instances: Iterable[Instance], unix_time: float, at: str) -> None:
        """Record the state of freshly polled instances. ``at`` is ``unix_time`` formatted as text."""
        minute = int(unix_time // _MINUTE)
        self._first_minute = minute if self._first_minute is None else self._first_minute
        for instance in instances:
            lag = instance.replication_lag_seconds
            if lag and lag > instance.sql_delay_seconds:
                lags = self._lags.setdefault(instance.key, {})
                lags[minute] = max(lag - instance.sql_delay_seconds, lags.get(minute, 0))
                while len(lags) > TREND_MINUTES:
                    del lags[next(iter(lags))]
            if instance.replication_running or not instance.is_replica:
                self._stopped.pop(instance.key, None)
            elif instance.last_check_outcome.has_replied:
                self._stopped.setdefault(instance.key, at if instance.key in self._known else "")
            self._known.add(instance.key)

    def forget(self, keys: Iterable[InstanceKey]) -> None:
        for key in keys:
            self._lags.pop(key, None)
            self._stopped.pop(key, None)
            self._known.discard(key)

    def stopped_at(self, key: InstanceKey) -> str:
        """Return when replication stopped, or "" if it is running or stopped before this process started."""
        return self._stopped.get(key, "")

    def trend(self, keys: Iterable[InstanceKey], unix_time: float) -> list[int | None]:
        """Return the maximum lag of the given servers per minute, oldest first, with None where unknown.

        The list is empty if none of the servers lagged.
        """
        now = int(unix_time // _MINUTE)
        first = now - TREND_MINUTES + 1
        worst: dict[int, int] = {}
        for key in keys:
            for minute, lag in self._lags.get(key, {}).items():
                if minute >= first:
                    worst[minute] = max(lag, worst.get(minute, 0))
        began = now if self._first_minute is None else self._first_minute
        if not worst:
            return []
        return [worst.get(minute, 0) if minute >= began else None for minute in range(first, now + 1)]
