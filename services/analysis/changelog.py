"""The history of each server's analysis."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from services.analysis.report import ReplicationAnalysis
from services.model.keys import InstanceKey

_NO_PROBLEM = "NoProblem"


class AnalysisChangelog:
    """The time and code of each server's recent analysis changes. Servers that never had one are omitted."""

    def __init__(self, *, lines: int = 100, servers: int = 10_000) -> None:
        self._lines = lines
        self._servers = servers
        self._changes: dict[InstanceKey, deque[tuple[str, str]]] = {}

    def note(self, findings: Iterable[ReplicationAnalysis], at: str) -> None:
        """Record the full set of current findings. A server that is missing from the set has recovered."""
        codes = {finding.analyzed_instance_key: finding.analysis.value for finding in findings}
        for key, code in codes.items():
            self._append(key, code, at)
        for key in self._changes.keys() - codes.keys():
            self._append(key, _NO_PROBLEM, at)

    def _append(self, key: InstanceKey, code: str, at: str) -> None:
        lines = self._changes.get(key)
        if lines is None:
            if code == _NO_PROBLEM:
                return
            while len(self._changes) >= self._servers:  # evict the server that was added first
                del self._changes[next(iter(self._changes))]
            lines = self._changes[key] = deque(maxlen=self._lines)
        if not lines or lines[-1][1] != code:
            lines.append((at, code))

    def lines(self) -> tuple[tuple[InstanceKey, tuple[tuple[str, str], ...]], ...]:
        """Return the recorded changes of each server, oldest first."""
        return tuple((key, tuple(self._changes[key])) for key in sorted(self._changes))
