"""Which servers are polled each second, whatever the poll interval, because it is not clear what is wrong."""

from __future__ import annotations

from heapq import nlargest
from operator import itemgetter

from services.analysis import AnalysisCode, Emergency, RecoveryKind
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory

__all__ = ["UndecidedServers"]

_SECONDS = 60.0
"""A problem that has lasted for so long is followed by the regular polls."""
_FINDINGS_MAX = 25
"""The same for all but the latest ones, so that a mass failure does not overload the node."""


class UndecidedServers:
    """Remembers since when each server has had its problem."""

    def __init__(self) -> None:
        self._since: dict[tuple[InstanceKey, AnalysisCode], float] = {}

    def at(self, inventory: Inventory, now: float) -> set[InstanceKey]:
        """Those with an undecided finding in the last analysis, and their replicas.

        Not in a cluster that is being recovered: more polls would be in the way.
        """
        undecided = [
            (finding.analyzed_instance_key, finding.analysis)
            for found in inventory.last_findings.found.values()
            if not any(one.actionable for one in found)
            for finding in found
            if finding.emergency is not Emergency.NONE or finding.recovery is not RecoveryKind.NONE
        ]
        self._since = {one: self._since.get(one, now) for one in undecided}
        latest = nlargest(_FINDINGS_MAX, self._since.items(), key=itemgetter(1))
        keys = {key for (key, _), since in latest if now - since < _SECONDS}
        topology = inventory.topology(now)
        return (
            inventory.semi_sync.undecided(now)
            | keys
            | {replica.key for key in keys for replica in topology.replicas_of(key)}
        )
