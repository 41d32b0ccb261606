"""Evidence for or against the death of a master from others than this node: witnesses and raft members.

All of it ends when the master answers, or after a while.
"""

from __future__ import annotations

from collections.abc import Mapping

from services.model.instance import Instance
from services.model.keys import InstanceKey

__all__ = ["DeathEvidence"]

_WITNESS_SECONDS = 30.0
_DISPUTE_SECONDS = 180.0
"""The Leader renews a dispute that lasts."""


class DeathEvidence:
    """``instances`` are those of the inventory, as they are at each call."""

    def __init__(self, instances: Mapping[InstanceKey, Instance]) -> None:
        self._instances = instances
        self._failed_witnesses: dict[InstanceKey, float] = {}
        self._disputes: dict[InstanceKey, tuple[float, tuple[str, ...]]] = {}

    def witnessed(self, master: InstanceKey, at: float, *, failed: bool = True) -> None:
        """No witness could connect to this server; ``failed=False`` withdraws that."""
        self._failed_witnesses.pop(master, None)
        if failed:
            self._failed_witnesses[master] = at

    def has_failed_witness(self, master: InstanceKey, now: float) -> bool:
        at = self._failed_witnesses.get(master)
        return at is not None and self._lasts(master, at, now, _WITNESS_SECONDS)

    def failed_witnesses(self, now: float) -> frozenset[InstanceKey]:
        """Masters to which a replica could not connect."""
        return frozenset(key for key in self._failed_witnesses if self.has_failed_witness(key, now))

    def dispute(self, master: InstanceKey, facts: tuple[str, ...], at: float) -> None:
        """Raft members do not agree that this server is dead. Without ``facts`` they do, or need not."""
        self._disputes.pop(master, None)
        if facts:
            self._disputes[master] = at, facts

    def clear_disputes(self) -> None:
        """This node does not act any more; only the acting node queries the members."""
        self._disputes.clear()

    def disputed(self, now: float) -> dict[InstanceKey, tuple[str, ...]]:
        """Masters whose death is disputed, each with the facts."""
        return {
            key: facts
            for key, (at, facts) in self._disputes.items()
            if self._lasts(key, at, now, _DISPUTE_SECONDS)
        }

    def _lasts(self, master: InstanceKey, at: float, now: float, seconds: float) -> bool:
        known = self._instances.get(master)
        return known is not None and known.seen_at < at > now - seconds
