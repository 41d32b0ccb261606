"""Reports why a failure is not recovered: one event per reason and change.

``Preconditions`` and the coordinator return reasons as values, ``ReasonEvents`` logs them, and Topology shows
the current one with its finding.
"""

from __future__ import annotations

from collections.abc import Collection

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.reasons import NoRecoveryReason
from services.model.keys import InstanceKey
from services.model.records.recoveries import ReportEvent

__all__ = ["NotRecovered", "ReasonEvents"]

NotRecovered = tuple[tuple[InstanceKey, str], ...]
"""The failed servers that are not being recovered, each with the reason."""


class ReasonEvents:
    """Remembers the last reason that was logged for each server. Belongs to the leader's event loop."""

    def __init__(self, event: ReportEvent) -> None:
        self._event = event
        self._logged: dict[InstanceKey, tuple[str, str]] = {}

    def report(self, view: ClusterView, finding: ReplicationAnalysis, why: NoRecoveryReason) -> None:
        """Log the reason, unless it was the last one logged for this server."""
        key = finding.analyzed_instance_key
        reason = why.kind, why.text
        if not why.is_news or self._logged.get(key) == reason:
            return
        self._logged[key] = reason
        message = f"{finding.analysis} of {key} is not recovered: {why}"
        kind = {"blocked": "blocked", "busy": "blocked", "observe": "observe"}.get(why.kind, "recovery")
        self._event(kind, message, key, view.cluster.name)

    def healthy(self, keys: Collection[InstanceKey]) -> None:
        """These servers have no failure now: the next one is logged again."""
        for key in keys:
            self._logged.pop(key, None)

    def reset(self) -> None:
        """A new term."""
        self._logged.clear()
