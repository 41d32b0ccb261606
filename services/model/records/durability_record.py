"""What the store keeps about a master under a managed ``DurabilityPolicy``."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from enum import Enum

from services.model.keys import InstanceKey

__all__ = ["HELD", "NO_RECORD", "DurabilityRecord", "Protection"]

HELD = 1
"""In place of a start time: the policy has made the master read-only, and reopens it as after a restart."""


class Protection(str, Enum):
    UNRECORDED = "unrecorded"
    PENDING = "pending"  # the policy has not been reached yet, so failovers work as without it
    PROTECTED = "protected"
    SUSPENDED = "suspended"  # the master may have confirmed commits that no replica has


@dataclass(frozen=True, slots=True, kw_only=True)
class DurabilityRecord:
    """While PROTECTED, ``wait_count`` of the ``replicas`` have each confirmed commit."""

    protection: Protection = Protection.UNRECORDED
    replicas: tuple[InstanceKey, ...] = ()
    """All that can acknowledge, or may hold the only copy of a commit."""
    wait_count: int = 1
    full_count: int = 0
    """The wait count to restore, while it is lowered for lack of replicas."""
    is_cross_zone: bool = False
    """Only replicas in other data centres acknowledged, when that was last possible."""
    started_at: int = 0
    """``Instance.started_at`` when the master was last seen writable; 0 if it never was; or `HELD`."""

    @property
    def is_protected(self) -> bool:
        return self.protection is Protection.PROTECTED

    @property
    def is_held(self) -> bool:
        return self.started_at == HELD

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> DurabilityRecord:
        values = json.loads(text)
        values["protection"] = Protection(values["protection"])
        values["replicas"] = tuple(InstanceKey(**key) for key in values["replicas"])
        return cls(**values)


NO_RECORD = DurabilityRecord()
