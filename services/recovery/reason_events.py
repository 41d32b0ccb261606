"""Reports why a failure is not being recovered, with one event each time the reason changes.

``Preconditions`` and the coordinator return the reasons, ``ReasonEvents`` logs them, and the Topology actor
shows the current reason with the finding.
"""

from __future__ import annotations

from collections.abc import Collection

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.keys import InstanceKey
from services.model.records.recoveries import ReportEvent

NotRecovered = tuple[tuple[InstanceKey, Advice], ...]
"""The failed servers that are not being recovered, each with the reason."""
_EVENT_KINDS = {AdviceKind.BLOCKED: "blocked", AdviceKind.BUSY: "blocked", AdviceKind.OBSERVE: "observe"}


class ReasonEvents:
    """Remembers the last reason logged for each server. Runs on the leader's event loop."""

    def __init__(self, event: ReportEvent) -> None:
        self._event = event
        self._logged: dict[InstanceKey, tuple[str, str]] = {}

    def report(self, view: ClusterView, finding: ReplicationAnalysis, why: Advice) -> None:
        """Log the reason, unless it was the last one logged for this server."""
        key = finding.analyzed_instance_key
        reason = why.kind, why.cause
        if not why.is_news or self._logged.get(key) == reason:
            return
        self._logged[key] = reason
        message = f"{finding.analysis} of {key} is not recovered: {why}"
        kind = _EVENT_KINDS.get(why.kind, "recovery")
        self._event(kind, message, key, view.cluster.name)

    def healthy(self, keys: Collection[InstanceKey]) -> None:
        """Forget the reasons logged for these healthy servers, so that their next failure is logged again."""
        for key in keys:
            self._logged.pop(key, None)

    def reset(self) -> None:
        self._logged.clear()
