"""Evidence from witness replicas and other raft members about whether a master is down.

The evidence expires after a timeout, or as soon as the master is reachable again.
"""

from __future__ import annotations

from collections.abc import Mapping

from services.model.instance import Instance
from services.model.keys import InstanceKey

_WITNESS_SECONDS = 30.0
_DISPUTE_SECONDS = 180.0
"""How long a dispute remains valid. The Leader actor renews it while the disagreement persists."""


class FailureEvidence:
    """Holds the evidence for each master. ``instances`` is a live view of the inventory."""

    def __init__(self, instances: Mapping[InstanceKey, Instance]) -> None:
        self._instances = instances
        self._failed_witnesses: dict[InstanceKey, float] = {}
        self._disputes: dict[InstanceKey, tuple[float, tuple[str, ...]]] = {}

    def witnessed(self, master: InstanceKey, at: float, *, failed: bool = True) -> None:
        """Record that no witness could connect to the master, or clear that record if ``failed`` is false."""
        self._failed_witnesses.pop(master, None)
        if failed:
            self._failed_witnesses[master] = at

    def has_failed_witness(self, master: InstanceKey, now: float) -> bool:
        at = self._failed_witnesses.get(master)
        return at is not None and self._is_still_valid(master, at, now, _WITNESS_SECONDS)

    def failed_witnesses(self, now: float) -> frozenset[InstanceKey]:
        """Return the masters to which a witness replica could not connect."""
        return frozenset(key for key in self._failed_witnesses if self.has_failed_witness(key, now))

    def dispute(self, master: InstanceKey, facts: tuple[str, ...], at: float) -> None:
        """Record that raft members disagree that the master is down. Empty ``facts`` clear the dispute."""
        self._disputes.pop(master, None)
        if facts:
            self._disputes[master] = at, facts

    def clear_disputes(self) -> None:
        """Clear all disputes when leadership is lost, because only the leader queries the other members."""
        self._disputes.clear()

    def disputed(self, now: float) -> dict[InstanceKey, tuple[str, ...]]:
        """Return the masters whose failure is disputed, with the supporting facts."""
        return {
            key: facts
            for key, (at, facts) in self._disputes.items()
            if self._is_still_valid(key, at, now, _DISPUTE_SECONDS)
        }

    def _is_still_valid(self, master: InstanceKey, at: float, now: float, seconds: float) -> bool:
        known = self._instances.get(master)
        return known is not None and known.seen_at < at > now - seconds
