"""Individual measurements, kept in buffers that are limited by size and age."""

from __future__ import annotations

import time
from collections import deque
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from services.model.keys import InstanceKey, shared_key
from services.model.value import Value
from services.monitoring.measuring.totals import Totals

SAMPLES_KEPT = 20_000


class CheckSample(NamedTuple):
    """One check of a server. ``at`` is its end time, in seconds since the epoch."""

    at: float
    key: InstanceKey
    seconds: float
    error: str


class QuerySample(Value, frozen=True):
    """The wait time and execution time of one store transaction."""

    at: float
    wait_seconds: float
    execute_seconds: float
    error: str


class FlushSample(Value, frozen=True):
    """One batch of instances written to the store in a single transaction."""

    at: float
    instances: int
    wait_seconds: float
    write_seconds: float


@dataclass(slots=True)
class Samples:
    """The samples of one process, oldest first. Use it from a single event loop.

    The complete totals accompany every batch sent to the gateways, so a lost batch does not affect them.
    """

    checks: deque[CheckSample] = field(default_factory=lambda: deque(maxlen=SAMPLES_KEPT))
    queries: deque[QuerySample] = field(default_factory=lambda: deque(maxlen=SAMPLES_KEPT))
    flushes: deque[FlushSample] = field(default_factory=lambda: deque(maxlen=SAMPLES_KEPT))
    totals: Totals = field(default_factory=Totals)

    def __getstate__(self) -> tuple[object, ...]:
        """Pickle the many checks as plain tuples, because objects take several times as long."""
        checks = [
            (check.at, check.key.hostname, check.key.port, check.seconds, check.error)
            for check in self.checks
        ]
        return checks, self.queries, self.flushes, self.totals

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        checks, self.queries, self.flushes, self.totals = state
        self.checks = deque(
            (CheckSample(at, shared_key(host, port), *others) for at, host, port, *others in checks),
            SAMPLES_KEPT,
        )

    def check(
        self, key: InstanceKey, seconds: float, error: str, *, outcome: str = "ok", age_seconds: float = 0.0
    ) -> None:
        self.totals.poll(outcome, seconds)
        ended = time.time() - max(0.0, age_seconds - seconds)
        self.checks.append(CheckSample(ended, key, seconds, error))

    def query(self, wait_seconds: float, execute_seconds: float, error: str) -> None:
        self.queries.append(QuerySample(time.time(), wait_seconds, execute_seconds, error))

    def flush(self, instances: int, wait_seconds: float, write_seconds: float) -> None:
        self.flushes.append(FlushSample(time.time(), instances, wait_seconds, write_seconds))

    def take(self) -> Samples:
        """Remove and return all samples, with the totals."""
        taken = Samples(self.checks, self.queries, self.flushes, self.totals)
        fresh = Samples()
        self.checks, self.queries, self.flushes = fresh.checks, fresh.queries, fresh.flushes
        return taken

    def extend(self, more: Samples) -> None:
        self.checks.extend(more.checks)
        self.queries.extend(more.queries)
        self.flushes.extend(more.flushes)
        self.totals = more.totals

    def forget_before(self, at: float) -> None:
        for samples in (self.checks, self.queries, self.flushes):
            _drop_before(samples, at)


def _drop_before(samples: deque[CheckSample] | deque[QuerySample] | deque[FlushSample], at: float) -> None:
    while samples and samples[0].at < at:
        samples.popleft()
