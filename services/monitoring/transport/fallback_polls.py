"""Decides which servers the Ray head polls in place of a worker, and whose reports count.

A worker's failed poll is never used: the worker may have lost its link, or lack a grant. The head's
*fallback probe* polls that server until the worker succeeds again. It also polls all servers of a probe that
is *covered*, because the probe is moving or its worker is silent.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.poll_reports import FullReport
from services.monitoring.transport.report_exchange import Sent

_SAME_FAILURE_SECONDS = 2.0


@dataclass(slots=True)
class _WorkerFailure:
    worker: str
    error: str
    began: float | None
    """The start of the worker's first failed check, until the head has tried too."""
    head_succeeded_at: float | None = None
    is_workers_fault: bool = False


class FallbackPolls:
    def __init__(self) -> None:
        self._failures: dict[InstanceKey, _WorkerFailure] = {}
        self._covered: set[InstanceKey] = set()

    @property
    def keys(self) -> set[InstanceKey]:
        return self._covered | self._failures.keys()

    def __contains__(self, key: InstanceKey) -> bool:
        return key in self._covered or key in self._failures

    def cover(self, keys: Iterable[InstanceKey]) -> None:
        """Poll these servers on the head until a trusted probe reports them."""
        self._covered.update(keys)

    def keep(self, keys: Collection[InstanceKey]) -> None:
        self._covered.intersection_update(keys)
        self._failures = {key: failure for key, failure in self._failures.items() if key in keys}

    def from_head(self, reports: list[Sent]) -> list[Sent]:
        """Accept the reports of an ordinary probe on the head."""
        if self._covered or self._failures:
            for key, _ in reports:
                self._covered.discard(key)
                self._failures.pop(key, None)
        return reports

    def from_worker(self, worker: str, reports: list[Sent], now: float, *, is_trusted: bool) -> list[Sent]:
        """Return the reports that count. Those of a recently silent worker may be of any age, so none do."""
        for key, report in reports:
            seen = report.observation if isinstance(report, FullReport) else report
            began = now - seen.age_seconds
            if isinstance(report, FullReport):
                if report.observation.outcome is CheckOutcome.OK:
                    self._failures.pop(key, None)
                else:
                    known = self._failures.setdefault(key, _WorkerFailure(worker, "", began))
                    known.worker, known.error = worker, report.observation.error
            if (failure := self._failures.get(key)) and failure.head_succeeded_at is not None:
                failure.is_workers_fault |= began > failure.head_succeeded_at
            if is_trusted:
                self._covered.discard(key)
            else:
                self._covered.add(key)
        return [(key, report) for key, report in reports if key not in self]

    def from_fallback(self, reports: list[Sent], now: float) -> list[Sent]:
        return [
            (key, self._compare(key, report, now) if isinstance(report, FullReport) else report)
            for key, report in reports
        ]

    def _compare(self, key: InstanceKey, report: FullReport, now: float) -> FullReport:
        """Record the head's result. A confirmed failure is dated from the worker's check, to lose no time."""
        failure, seen = self._failures.get(key), report.observation
        if failure is None:
            return report
        began, failure.began = failure.began, None
        if seen.outcome is CheckOutcome.OK:
            failure.head_succeeded_at = now
            return report
        failure.head_succeeded_at, failure.is_workers_fault = None, False
        if began is None or not seen.age_seconds < now - began < _SAME_FAILURE_SECONDS:
            return report
        return replace(report, observation=replace(seen, age_seconds=now - began))

    def warnings(self) -> list[str]:
        by_worker: defaultdict[str, list[InstanceKey]] = defaultdict(list)
        for key, failure in self._failures.items():
            if failure.is_workers_fault:
                by_worker[failure.worker].append(key)
        return [
            f"Ray worker {worker} cannot poll {len(keys)} of its servers, so the head polls them "
            f"({min(keys)}: {self._failures[min(keys)].error}): check the worker's network and grants"
            for worker, keys in sorted(by_worker.items())
        ]
